//! The changes by which an outdated table, for example that of a backup, becomes the first table of a new cluster.
//!
//! The old cluster went on after the table was copied. So a lease that the table shows as held may have had another
//! holder by then, who still relies on it, and the old cluster has used numbers that the table has not reached.

use std::sync::Arc;

use super::{
    ApplyContext, COUNTER_END, LeaseTable,
    hold::Grant,
    index::{slots::Slot, tail::Tail},
    settle::Ending,
};
use crate::{EndReason, UnixMillis};

/// The holder of a lease in quarantine. It never renews, so its hold expires like any other.
pub const QUARANTINE_HOLDER: &str = "tenure.dev/quarantine";
/// The principal of such a hold. No caller can have this name, so no authenticated one can release the hold.
const QUARANTINE_PRINCIPAL: &str = "cluster:quarantine";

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
        assert!((self.counter + 1..COUNTER_END).contains(&counter_start), "the counter goes forward");
        self.counter = counter_start;
        let mut context = ApplyContext::new(wall, false);
        let (holder, principal) = (Arc::<str>::from(QUARANTINE_HOLDER), Arc::<str>::from(QUARANTINE_PRINCIPAL));
        let mut quarantined = Quarantined::default();
        let slots: Vec<Slot> = self.names.values().flat_map(|names| names.values().copied()).collect();
        for slot in slots {
            let skips_runs = self.has_runs(slot) && quarantines(&self.slots.cold(slot).namespace);
            let longest_of_waiters = self.drop_all_waiters(slot);
            let hot = *self.slots.hot(slot);
            let subleases = if hot.is_placeholder() { self.held_subleases(slot) } else { Vec::new() };
            let longest_of_holders = subleases.iter().chain([&slot]).map(|slot| self.promised_ms(*slot)).max();
            for sublease in subleases {
                let revision = self.next_revision();
                let hold = self.close_hold(sublease, EndReason::Revoked, revision, &mut context);
                self.settle(sublease, Some(Ending { hold, expired: false }), &mut context);
            }
            if hot.held && quarantines(&self.slots.cold(slot).namespace) {
                let duration_ms = longest_of_holders.unwrap_or(0).max(longest_of_waiters);
                let revision = self.next_revision();
                let ended = self.close_hold(slot, EndReason::Revoked, revision, &mut context);
                let grant = Grant::without_request(Some(principal.clone()), holder.clone(), duration_ms, revision);
                self.has_principals = true;
                self.grant(slot, grant, revision, Some(ended), &mut context);
                quarantined.leases += 1;
                quarantined.longest_ms = quarantined.longest_ms.max(duration_ms);
            } else if hot.held {
                self.end_hold(slot, EndReason::Revoked, false, &mut context);
            }
            if skips_runs {
                self.disarm_retention(slot);
                let until = UnixMillis(wall.0 / 1000 * 1000);
                self.pass_restored(slot, until, &context);
                self.complete_due_time(slot, until);
                self.change_existing_job(slot, |job| job.end_request(job.request));
                self.arm_retention(slot);
            }
            self.arm_settling(slot);
            context.applied.events.clear();
        }
        for session in self.sessions.keys().copied().collect::<Vec<_>>() {
            self.close_session(session, &mut context);
        }
        self.tail = Tail::starting_at(self.counter);
        quarantined
    }

    /// Tells whether the newest hold of a lease is a quarantine.
    pub(super) fn is_quarantined(&self, slot: Slot) -> bool {
        self.slots.cold(slot).owner.as_deref() == Some(QUARANTINE_PRINCIPAL)
    }

    /// Tells whether anything about a lease has a due time.
    fn has_runs(&self, slot: Slot) -> bool {
        let cold = self.slots.cold(slot);
        let mut waiters = self.queues.get(&slot).into_iter().flat_map(|queue| queue.iter());
        cold.rare().done_until.is_some()
            || cold.rare().bid.terms.due_time.is_some()
            || cold.work().job.is_some()
            || cold.past_holds().iter().any(|hold| hold.due_time.is_some())
            || waiters.any(|(_, waiter)| waiter.bid.terms.due_time.is_some())
    }

    /// Returns the longest time on which the holder of a lease may rely, in milliseconds.
    fn promised_ms(&self, slot: Slot) -> u32 {
        let hot = self.slots.hot(slot);
        // A renewal with a shorter duration has left the deadline where it was.
        let left = u32::try_from(hot.shown_deadline(self.clock).remaining_at(self.clock)).unwrap_or(u32::MAX);
        hot.duration_ms.max(left)
    }

    /// Empties the queue of a lease. Returns the longest duration that a waiter had asked for, in milliseconds.
    fn drop_all_waiters(&mut self, slot: Slot) -> u32 {
        let queue = self.queues.get(&slot).into_iter().flat_map(|queue| queue.iter());
        let waiters: Vec<_> = queue.map(|(id, _)| *id).collect();
        waiters.into_iter().map(|id| self.drop_waiter(slot, id).duration_ms).max().unwrap_or(0)
    }
}
