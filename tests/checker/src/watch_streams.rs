//! Questions that the watch properties share: which changes a watch must deliver, and which of its messages are changes
//! and not part of the initial list of leases.

use crate::{
    history::{Change, ChangeKind},
    joined_history::{JoinedHistory, Watch, WatchMessage, namespace, parent, sublease_number},
};

/// Tells whether a watch covers a lease.
#[must_use]
pub(crate) fn covers(watch: &Watch<'_>, lease: &str) -> bool {
    let open = watch.open;
    let name = lease.split_once('/').map_or("", |(_, name)| name);
    let is_sublease = sublease_number(name).is_some();
    open.namespace.as_deref().is_none_or(|wanted| wanted == namespace(lease))
        && match (&open.name, &open.subleases_of) {
            (Some(wanted), _) => wanted == name,
            (None, Some(wanted)) => is_sublease && wanted == parent(name),
            (None, None) => !is_sublease,
        }
}

/// Returns the changes of a watch with their times, without the initial list of existing leases.
pub(crate) fn changes<'a, 'h>(watch: &'a Watch<'h>) -> impl Iterator<Item = (u64, &'h Change)> + use<'a, 'h> {
    // The initial list ends with the first bookmark. If no lease existed, there is no list, and the first change that
    // creates nothing shows it.
    let ends_list = |(_, message): &(u64, WatchMessage<'_>)| match message {
        WatchMessage::Bookmark(_) => true,
        WatchMessage::Change(change) => change.kind != ChangeKind::Created,
        WatchMessage::End(_) => false,
    };
    let list_end = if watch.open.send_initial {
        watch.messages.iter().position(ends_list).unwrap_or(watch.messages.len())
    } else {
        0
    };
    watch.messages.iter().enumerate().filter_map(move |(place, (at, message))| match message {
        WatchMessage::Change(change) if place >= list_end || change.kind != ChangeKind::Created => Some((*at, *change)),
        _ => None,
    })
}

/// Returns the place and the revision of the first bookmark.
#[must_use]
pub(crate) fn first_bookmark(watch: &Watch<'_>) -> Option<(usize, u64)> {
    watch.messages.iter().enumerate().find_map(|(place, (_, message))| {
        if let WatchMessage::Bookmark(revision) = message { Some((place, *revision)) } else { None }
    })
}

/// Returns the revision after which a watch must deliver everything, if that is known.
#[must_use]
pub(crate) fn begins_after(watch: &Watch<'_>) -> Option<u64> {
    if watch.open.after_revision > 0 {
        return Some(watch.open.after_revision);
    }
    // The watch begins with the present. It may have missed anything before its first bookmark that it did not deliver.
    let first = first_bookmark(watch).map(|(_, revision)| revision);
    let change = changes(watch).next().map(|(_, change)| change.revision);
    match (first, change) {
        (Some(bookmark), Some(change)) => Some(bookmark.min(change.saturating_sub(1))),
        (bookmark, change) => bookmark.or(change),
    }
}

/// Returns the largest revision of a change or bookmark that a watch delivered, with its time.
#[must_use]
pub(crate) fn reached(watch: &Watch<'_>) -> Option<(u64, u64)> {
    let revisions = watch.messages.iter().filter_map(|(at, message)| match message {
        WatchMessage::Change(change) => Some((change.revision, *at)),
        WatchMessage::Bookmark(revision) => Some((*revision, *at)),
        WatchMessage::End(_) => None,
    });
    revisions.max_by_key(|(revision, at)| (*revision, std::cmp::Reverse(*at)))
}

/// Returns the committed changes in `(after, upto]` that a watch must deliver. Renewals are left out, because a watch
/// never replays them.
pub(crate) fn due<'a, 'h>(
    history: &'a JoinedHistory<'h>,
    watch: &'a Watch<'h>,
    after: u64,
    upto: u64,
) -> impl Iterator<Item = &'h Change> + use<'a, 'h> {
    let all = history.witness.between(after, upto).iter().map(|(_, committed)| &committed.change);
    all.filter(|change| change.kind != ChangeKind::Renewed && covers(watch, &change.lease))
}
