//! The timers of the table, which run in the order of their times.
//!
//! A renewal changes only the deadline of the lease. The expiry index keeps the hold under the old deadline; shortly
//! before that time, the hold is filed again under its present deadline. Hence, if the first hold of the index is filed
//! under its present deadline, no other deadline is earlier.

use super::{
    ApplyContext, LeaseTable,
    index::{
        ended::REMEMBER_MS,
        slots::{Hot, Slot},
    },
    queue::KEEP_PLACE_MS,
};
use crate::{EndReason, EventKind, LeaseTime, SessionId, WaiterId};

/// The largest number of timers and of further steps of settling in one entry, so that no entry blocks a replica for long.
pub(super) const MAX_STEPS_PER_ENTRY: usize = 2000;
/// The largest number of ended requests that one entry forgets. Forgetting is cheap.
const MAX_FORGOTTEN_PER_ENTRY: usize = 20_000;
/// The milliseconds before its old deadline at which a renewed hold is filed again. Otherwise each old deadline would
/// ask for a tick that changes nothing.
const REFILE_AHEAD_MS: u64 = 100;

/// A timer, which runs once the lease clock is past `at`. The order of timers depends on replicated values only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Timer {
    pub(crate) at: LeaseTime,
    pub(crate) kind: Kind,
    /// The session, the token, the waiter or the create revision of the lease, depending on the kind.
    pub(crate) id: u64,
}

/// The kinds of timers, in the order in which timers of the same time run. Sessions lapse before anything is granted,
/// so no lease goes to a disconnected waiter. Holds expire before waits end, so a waiter whose wait ends at that very
/// time still gets the lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Lapse,
    Removal,
    Expiry,
    WaitEnd,
    Retention,
    Settle,
}

impl LeaseTable {
    /// Runs the timers that are due, at most [`MAX_STEPS_PER_ENTRY`].
    pub(super) fn run_timers(&mut self, context: &mut ApplyContext) {
        while let Some((timer, slot)) = self.due() {
            if context.steps_left == 0 {
                context.applied.more_expiries = true;
                break;
            }
            let cost = self.fire(timer, slot, context);
            context.steps_left = context.steps_left.saturating_sub(cost);
        }
        context.applied.more_expiries |= self.forget_ended();
    }

    /// Forgets requests that ended long enough ago, at most [`MAX_FORGOTTEN_PER_ENTRY`]. Returns whether more are due.
    pub(super) fn forget_ended(&mut self) -> bool {
        let horizon = LeaseTime(self.clock.0.saturating_sub(REMEMBER_MS));
        self.ended.forget_before(horizon, MAX_FORGOTTEN_PER_ENTRY)
    }

    /// Returns the first timer, if it is due.
    fn due(&mut self) -> Option<(Timer, Slot)> {
        let expiry = self.first_expiry();
        let other = self.timers.first_key_value().map(|(timer, slot)| (*timer, *slot));
        let first = match (expiry, other) {
            (Some(expiry), Some(other)) => {
                if expiry.0 < other.0 {
                    expiry
                } else {
                    other
                }
            }
            (one, other) => one.or(other)?,
        };
        self.has_passed(first.0.at).then_some(first)
    }

    fn has_passed(&self, at: LeaseTime) -> bool {
        // bug_expiry_at_deadline: the hold ends one millisecond too early, while its holder still relies on it.
        self.clock > at || (crate::bug!("bug_expiry_at_deadline") && self.clock == at)
    }

    /// Returns the expiry with the first deadline, if the clock is past it.
    fn first_expiry(&mut self) -> Option<(Timer, Slot)> {
        loop {
            self.expiries.first().filter(|at| *at <= self.clock.after(REFILE_AHEAD_MS))?;
            let (at, slot) = self.expiries.next(|slot| self.slots.hot(slot).token)?;
            let Hot { deadline, token, .. } = *self.slots.hot(slot);
            if deadline == at {
                return self.has_passed(at).then_some((Timer { at, kind: Kind::Expiry, id: token }, slot));
            }
            assert!(deadline > at, "no hold is filed after its deadline");
            self.expiries.remove(at, slot);
            self.expiries.insert(deadline, slot);
            self.slots.hot_mut(slot).filed_at = deadline;
        }
    }

    /// Runs a timer. Returns how many timers it counts as.
    fn fire(&mut self, timer: Timer, slot: Slot, context: &mut ApplyContext) -> usize {
        match timer.kind {
            Kind::Lapse => return self.lapse(SessionId(timer.id), context).max(1),
            Kind::Settle => self.settle(slot, None, context),
            Kind::Removal => self.remove_detached(slot, WaiterId(timer.id), context),
            Kind::WaitEnd => self.deny_waiter(slot, WaiterId(timer.id), context),
            Kind::Expiry => self.expire(slot, context),
            Kind::Retention => self.end_retention(slot, context),
        }
        1
    }

    /// Deletes an idle lease as a change of its own.
    pub(super) fn end_retention(&mut self, slot: Slot, context: &mut ApplyContext) {
        self.next_revision();
        let lease = self.remove_lease(slot);
        self.record(context, EventKind::Deleted, lease, None);
    }

    /// Ends a hold whose deadline has passed.
    pub(super) fn expire(&mut self, slot: Slot, context: &mut ApplyContext) {
        context.applied.first_expired.get_or_insert(self.slots.hot(slot).deadline);
        let Hot { unclaimed, deadline, .. } = *self.slots.hot(slot);
        let reason = match self.slots.cold(slot).rare().yield_at {
            _ if unclaimed => EndReason::Unclaimed,
            Some(at) if at <= deadline => EndReason::PREEMPTED,
            _ => EndReason::Expired,
        };
        if unclaimed {
            self.drop_silent_worker(slot, context);
        }
        self.end_hold(slot, reason, true, context);
    }

    /// Expires the hold of a lease if its deadline has passed. Commands call this first, because the entry may have run
    /// as many timers as it may before the one of this lease.
    pub(super) fn expire_on_touch(&mut self, slot: Slot, context: &mut ApplyContext) {
        let hot = self.slots.hot(slot);
        if hot.held && self.has_passed(hot.deadline) {
            self.expire(slot, context);
        }
    }

    /// Returns the time after which a tick may change something. It can be too early, because the expiry index is
    /// updated lazily. `None` means that nothing depends on the lease clock now.
    #[must_use]
    pub fn next_timer(&self) -> Option<LeaseTime> {
        let expiry = self.expiries.first();
        let other = self.timers.first_key_value().map(|(timer, _)| timer.at);
        let forget = self.ended.oldest().map(|oldest| oldest.after(REMEMBER_MS));
        let orphans = self.first_orphaned().map(|_| LeaseTime(0));
        [expiry, other, forget, orphans].into_iter().flatten().min()
    }
}

const _: () = assert!(
    KEEP_PLACE_MS > super::sessions::SESSION_TIMEOUT_MS,
    "a session that comes back soon after its lapse still has its waiters"
);
