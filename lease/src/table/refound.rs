//! The changes by which an outdated table, for example that of a backup, becomes the first table of a new cluster.
//!
//! The old cluster went on after the table was copied. So a lease that the table shows as held may have had another
//! holder by then, who still relies on it, and the old cluster has used numbers that the table has not reached.

use super::state::LeaseTable;
use crate::{
    core::{
        context::Context,
        handover,
        holds::{self, Trigger},
        queue, sessions,
    },
    index::{grant::Grant, slots::Slot, tail::Tail},
    jobs,
    store::Store,
    types::{COUNTER_END, EndReason, QUARANTINE_HOLDER, QUARANTINE_PRINCIPAL, Scope, UnixMillis},
};

/// The leases that [`LeaseTable::refound`] has put in quarantine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Quarantined {
    /// The number of these leases.
    pub leases: u64,
    /// The longest quarantine, in milliseconds.
    pub longest_ms: u32,
}

impl LeaseTable {
    /// Makes this table the first one of a new cluster.
    ///
    /// - The counter goes on from `counter_start`, which must be beyond every number that the old cluster has used.
    /// - All waiters are dropped, and all holds are revoked, so that no old token renews or releases anything.
    /// - Each lease that was held goes to [`QUARANTINE_HOLDER`], if `quarantines` returns true for its namespace. That
    ///   hold is as long as the longest one that a holder or a waiter had asked for. A shared lease gets one such hold
    ///   for all its subleases, which also covers those that this table does not know.
    /// - With the quarantine, all runs that were due by `wall` count as done. A lost run can be made up, and a second
    ///   one cannot be undone.
    /// - All events are forgotten, so that no watch of the old cluster can resume.
    ///
    /// # Panics
    /// Panics unless `counter_start` is beyond the counter and below [`COUNTER_END`].
    pub fn refound(&mut self, counter_start: u64, wall: UnixMillis, quarantines: impl Fn(&str) -> bool) -> Quarantined {
        assert!((self.store.counter + 1..COUNTER_END).contains(&counter_start), "the counter goes forward");
        self.store.counter = counter_start;
        let slots: Vec<Slot> = self.store.slots_in(&Scope::All).collect();
        let cx = &mut Context::new(&mut self.store, &mut self.extensions, wall);
        let mut quarantined = Quarantined::default();
        for slot in slots {
            let namespace = cx.store.cold(slot).namespace.clone();
            let skips_runs = jobs::has_runs(cx.store, slot) && quarantines(&namespace);
            let duration_ms =
                dismiss_waiters(cx, slot).max(revoke_subleases(cx, slot)).max(promised_ms(cx.store, slot));
            if cx.store.hot(slot).held && quarantines(&namespace) {
                quarantine(cx, slot, duration_ms);
                quarantined.leases += 1;
                quarantined.longest_ms = quarantined.longest_ms.max(duration_ms);
            } else if cx.store.hot(slot).held {
                handover::end_hold(cx, slot, EndReason::Revoked, Trigger::Command);
            }
            if skips_runs {
                cx.store.stop_retention(slot);
                cx.extensions.jobs.edit(cx.store, slot, wall).skip_runs_after_restore();
                cx.store.start_retention(slot);
            }
            handover::schedule(cx.store, cx.extensions, slot);
            cx.applied.events.clear();
        }
        for session in cx.store.sessions().keys().copied().collect::<Vec<_>>() {
            sessions::close(cx, session);
        }
        self.store.tail = Tail::starting_at(self.store.counter);
        quarantined
    }
}

/// Empties the queue of a lease. Returns the longest duration that a waiter had asked for, in milliseconds.
fn dismiss_waiters(cx: &mut Context<'_>, slot: Slot) -> u32 {
    let waiters: Vec<_> = cx.store.waiters(slot).map(|(id, _)| id).collect();
    waiters.into_iter().map(|id| queue::dismiss(cx, slot, id).duration_ms).max().unwrap_or(0)
}

/// Revokes the subleases of a lease, and leaves its placeholder. Returns the longest time that one was promised.
fn revoke_subleases(cx: &mut Context<'_>, parent: Slot) -> u32 {
    if !cx.store.hot(parent).is_placeholder() {
        return 0;
    }
    let held: Vec<Slot> = cx.store.subleases_of(parent).filter(|slot| cx.store.queue_of(*slot) == parent).collect();
    let mut longest_ms = 0;
    for slot in held {
        longest_ms = longest_ms.max(promised_ms(cx.store, slot));
        let revision = cx.store.next_revision();
        handover::end_hold_without_parent(cx, slot, EndReason::Revoked, Trigger::Command, revision);
    }
    longest_ms
}

/// Returns the longest time on which the holder of a lease may rely, in milliseconds.
fn promised_ms(store: &Store, slot: Slot) -> u32 {
    let hot = store.hot(slot);
    // A renewal with a shorter duration has left the deadline where it was.
    let left = u32::try_from(hot.shown_deadline(store.clock).remaining_at(store.clock)).unwrap_or(u32::MAX);
    hot.duration_ms.max(left)
}

/// Replaces the hold of a lease with a quarantine.
fn quarantine(cx: &mut Context<'_>, slot: Slot, duration_ms: u32) {
    let revision = cx.store.next_revision();
    let previous = holds::close(cx, slot, EndReason::Revoked, Trigger::Command, revision);
    let grant = Grant::new(Some(QUARANTINE_PRINCIPAL.into()), QUARANTINE_HOLDER.into(), duration_ms);
    cx.store.has_principals = true;
    holds::begin(cx, slot, grant, revision, Some(previous));
}
