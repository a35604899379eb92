//! The view that one watcher has of an event, by scope, name and labels. A lease that begins to match the selector is
//! CREATED to the watcher, and one that stops matching is DELETED.

use std::sync::Arc;

use tenure_lease::{Event, EventKind, EventView, Lease, LeaseView, Scope, Selector};

/// The leases that a watcher asked for.
#[derive(Clone, Debug)]
pub(crate) struct Filter {
    pub(crate) scope: Scope,
    /// The name of the one lease to watch. `None`: every lease of the scope.
    pub(crate) name: Option<Arc<str>>,
    pub(crate) selector: Selector,
    /// True if the watcher wants to see renewals.
    pub(crate) renewals: bool,
}

/// The relation of an event to the selector of a watcher.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shown {
    /// The labels match before and after the change.
    AsIs,
    /// The labels match since this change.
    Entered,
    /// The labels do not match any more.
    Left,
}

/// An event for one watcher.
#[derive(Clone, Debug)]
pub(crate) struct Delivery {
    pub(crate) event: EventView,
    pub(crate) shown: Shown,
}

impl Filter {
    /// Tells whether the watcher gets the renewals of more than one lease.
    pub(super) const fn wants_renewals_of_many(&self) -> bool {
        self.renewals && (self.name.is_none() || matches!(self.scope, Scope::All))
    }

    /// Tells how the watcher sees an event. `None`: not at all.
    pub(crate) fn shows(&self, event: &Event) -> Option<Shown> {
        let lease = &*event.lease;
        if super::is_renewal(event.kind) && !self.renewals {
            return None;
        }
        let is_in_scope = match &self.scope {
            Scope::All => true,
            Scope::Namespace(namespace) => *namespace == lease.namespace,
        };
        if !is_in_scope || self.name.as_ref().is_some_and(|name| *name != lease.name) {
            return None;
        }
        if !self.selector.covers(&lease.name) {
            return None;
        }
        if self.selector.is_empty() {
            return Some(Shown::AsIs);
        }
        let after = self.selector.matches(&lease.labels);
        let before = match &event.previous_labels {
            Some(labels) if event.kind != EventKind::Deleted => self.selector.matches(labels),
            _ => after,
        };
        match (before, after) {
            (true, true) => Some(Shown::AsIs),
            (false, true) => Some(Shown::Entered),
            (true, false) => Some(Shown::Left),
            (false, false) => None,
        }
    }

    /// Returns the event as the watcher gets it. `None`: the watcher does not see it.
    pub(crate) fn delivery(&self, event: &EventView) -> Option<Delivery> {
        self.shows(event).map(|shown| Delivery { event: event.clone(), shown })
    }
}

impl Delivery {
    /// Returns the kind of the event for this watcher.
    pub(crate) fn kind(&self) -> EventKind {
        match self.shown {
            Shown::AsIs => self.event.kind,
            Shown::Entered => EventKind::Created,
            Shown::Left => EventKind::Deleted,
        }
    }

    /// Returns the lease after the change. A DELETED one has the labels that the watcher saw last.
    pub(crate) fn lease(&self) -> LeaseView {
        match (&self.event.previous_labels, self.shown) {
            (Some(labels), Shown::Left) => {
                self.event.lease().map(|lease| Arc::new(Lease { labels: labels.clone(), ..(*lease).clone() }))
            }
            _ => self.event.lease(),
        }
    }
}
