//! Changes to the queue of a lease. `index/queue.rs` defines its order.
//!
//! None of these functions grants anything. The caller runs `handover::reconcile` afterwards.

use super::context::Context;
use crate::{
    index::{
        queue::{Presence, Waiter},
        request::RequestOptions,
        slots::Slot,
    },
    store::Store,
    types::WaiterId,
};

/// The id that stands for a request which has not joined the queue. It is behind all waiters of its priority.
pub(crate) const NEWCOMER: WaiterId = WaiterId(u64::MAX);

/// Tells whether a lease could be granted to a request with these options, if it were first in the queue.
pub(crate) fn has_room(store: &Store, slot: Slot, options: &RequestOptions) -> bool {
    let hot = store.hot(slot);
    if !hot.held {
        return true;
    }
    // A shared lease may have room for another sublease.
    match options.terms.share {
        Some(share) if hot.is_placeholder() => store.has_room_for_share(slot, share),
        _ => false,
    }
}

/// Tells whether a request may be granted now: the lease has room for it, and no attached waiter is ahead of it.
pub(crate) fn is_next(store: &Store, slot: Slot, options: &RequestOptions, id: WaiterId) -> bool {
    if !has_room(store, slot, options) {
        return false;
    }
    // Readers that keep coming starve the writer (hazelcast/hazelcast#2443).
    if bug!("bug_reader_overtakes") {
        return true;
    }
    match store.first_attached(slot) {
        Some((first_id, first)) => options.place(id) <= first.options.place(first_id),
        None => true,
    }
}

pub(crate) fn insert(cx: &mut Context<'_>, slot: Slot, id: WaiterId, waiter: Waiter) {
    cx.store.insert_waiter(slot, id, waiter);
    cx.extensions.waiter_updated(cx.store, slot, id);
}

/// Takes a waiter out of the queue, as part of another change such as its grant.
pub(crate) fn take(cx: &mut Context<'_>, slot: Slot, id: WaiterId) -> Waiter {
    let waiter = cx.store.remove_waiter(slot, id);
    cx.extensions.waiter_removed(slot, id, &waiter);
    waiter
}

/// Removes a waiter that was not granted the lease, as a change of its own. The caller notifies the waiter.
pub(crate) fn dismiss(cx: &mut Context<'_>, slot: Slot, id: WaiterId) -> Waiter {
    // The change has a revision, but no event.
    cx.store.next_revision();
    let waiter = take(cx, slot, id);
    cx.extensions.waiter_dismissed(cx.store, slot, id);
    if cx.store.is_idle(slot) {
        cx.store.slots.cold_mut(slot).idle_since = cx.store.clock;
        cx.store.start_retention(slot);
    }
    waiter
}

pub(crate) fn set_presence(cx: &mut Context<'_>, slot: Slot, id: WaiterId, presence: Presence) {
    cx.store.change_waiter(slot, id, |waiter| waiter.presence = presence);
    cx.extensions.waiter_updated(cx.store, slot, id);
}

/// Moves the first attached waiter with this holder name to the front, as the successor of the hold in the slot `held`.
/// An earlier successor goes back to its position. Returns false, and changes nothing, if there is no such waiter.
pub(crate) fn name_successor(store: &mut Store, held: Slot, holder: &str) -> bool {
    let slot = store.queue_of(held);
    let Some(successor) = find_successor(store, slot, held, holder) else { return false };
    let earlier = store.waiters(slot).next().filter(|(_, first)| first.options.is_successor).map(|(id, _)| id);
    if let Some(earlier) = earlier {
        store.change_waiter(slot, earlier, |waiter| waiter.options.is_successor = false);
    }
    store.change_waiter(slot, successor, |waiter| waiter.options.is_successor = true);
    store.counts.reorderings += 1;
    true
}

fn find_successor(store: &Store, slot: Slot, held: Slot, holder: &str) -> Option<WaiterId> {
    let named: Vec<(WaiterId, &Waiter)> = store
        .waiters(slot)
        .filter(|(_, waiter)| *waiter.holder == *holder && !waiter.options.is_persistent())
        .collect();
    let (_, first) = named.first()?;
    // Anybody can copy a holder name. If several principals wait under it, only the owner of the hold is meant.
    let is_ambiguous =
        store.rules.successor_must_match_owner && named.iter().any(|(_, waiter)| waiter.principal != first.principal);
    for (id, waiter) in named {
        let is_meant = !is_ambiguous || waiter.principal == store.cold(held).owner;
        if is_meant && waiter.presence == Presence::Attached {
            return Some(id);
        }
    }
    None
}
