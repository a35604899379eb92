//! The changes that a watch shows, made from the events of the lease table.

use std::sync::Arc;

use tenure_lease::{Event, EventKind, Lease};

use crate::selection::Selection;

/// The kinds of changes, by their names in Kubernetes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ChangeKind {
    Added,
    Modified,
    Deleted,
}

impl ChangeKind {
    /// Returns the name in Kubernetes.
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Added => "ADDED",
            Self::Modified => "MODIFIED",
            Self::Deleted => "DELETED",
        }
    }
}

/// A change of one lease, as one watch shows it.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Change {
    pub(crate) kind: ChangeKind,
    pub(crate) lease: Arc<Lease>,
}

impl Change {
    /// Returns an event as a watch of these leases shows it, or `None` if it does not.
    ///
    /// A lease whose labels match no longer is deleted for the watch. It is then shown with the labels that matched.
    pub(crate) fn of(event: &Event, selection: &Selection) -> Option<Self> {
        let (lease, selector) = (&event.lease, &selection.filter.selector);
        if !selection.has_key(lease) {
            return None;
        }
        let matches = selector.matches(&lease.labels);
        let matched = match &event.previous_labels {
            Some(labels) if event.kind != EventKind::Deleted => selector.matches(labels),
            _ => matches,
        };
        let is_new = lease.create_revision == event.revision;
        let kind = match (event.kind, matched, matches) {
            (_, false, false) => return None,
            (EventKind::Deleted, ..) | (_, true, false) => ChangeKind::Deleted,
            (_, false, true) => ChangeKind::Added,
            _ if is_new => ChangeKind::Added,
            _ => ChangeKind::Modified,
        };
        let lease = match &event.previous_labels {
            Some(labels) if !matches => Arc::new(Lease { labels: labels.clone(), ..(**lease).clone() }),
            _ if event.kind == EventKind::Deleted => Arc::new(deleted_at(event.revision, lease)),
            _ => lease.clone(),
        };
        Some(Self { kind, lease })
    }
}

/// Returns the last state of a lease with the revision of its deletion, from which a client can go on.
fn deleted_at(revision: u64, lease: &Lease) -> Lease {
    // The times that a client wrote are shown as long as the two revisions are equal.
    let is_current = lease.attachment_revision == lease.renew_revision;
    let attachment_revision = if is_current { revision } else { lease.attachment_revision };
    Lease { renew_revision: revision, attachment_revision, ..lease.clone() }
}
