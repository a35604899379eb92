//! The deliberate mistakes (`crate::bugs`) that are longer than a condition. Only builds with `--cfg tenure_bugs` have
//! them.

use super::{ApplyContext, LeaseTable, Slot, WaiterId, queue::Waiter};
use crate::{Detach, LeaseTime, RaftLeaderId, SessionId, bug};

impl LeaseTable {
    /// Gives every hold its full duration again when the raft leader changes, as etcd did (etcd#9888, #9395: leases
    /// that never ended).
    pub(super) fn bug_deadlines_reset(&mut self, by: RaftLeaderId) {
        let before = std::mem::replace(&mut self.last_proposer, by);
        if before == by || before == RaftLeaderId::default() || !bug!("bug_deadlines_reset") {
            return;
        }
        let held: Vec<Slot> = self.slots.iter().filter(|(_, hot, _)| hot.held).map(|(slot, ..)| slot).collect();
        for slot in held {
            let hot = self.slots.hot_mut(slot);
            hot.deadline = hot.deadline.max(self.clock.after(u64::from(hot.duration_ms)));
        }
    }

    /// Ends a hold because a former raft leader decided so, even if it was renewed since (etcd#15247, #12528). The
    /// server sends such a command as a detach from the session `u64::MAX`, which no replica has.
    pub(super) fn bug_expiry_without_term(&mut self, slot: Slot, detach: &Detach, context: &mut ApplyContext) {
        let hot = self.slots.hot(slot);
        if bug!("bug_expiry_without_term")
            && detach.session == SessionId(u64::MAX)
            && hot.held
            && hot.token == detach.waiter.0
        {
            self.expire(slot, context);
        }
    }

    /// Leaves a waiter in the queue although its client was told that the wait is over (etcd#11456).
    pub(super) fn bug_wait_never_ends(&mut self, slot: Slot, id: WaiterId, waiter: &Waiter) {
        if bug!("bug_wait_never_ends") && self.slots.hot(slot).held && self.sessions.contains_key(&waiter.session) {
            self.insert_waiter(slot, id, Waiter { until: self.clock.after(60_000), ..waiter.clone() });
        }
    }

    /// Ends a hold at its yield time, although its holder may not have heard of it and relies on its deadline.
    pub(super) fn bug_yield_shortens(&mut self, slot: Slot, yield_at: LeaseTime) {
        if bug!("bug_yield_shortens") {
            let hot = self.slots.hot_mut(slot);
            hot.deadline = hot.deadline.min(yield_at);
            self.expiries.remove(std::mem::replace(&mut hot.filed_at, hot.deadline), slot);
            self.expiries.insert(hot.deadline, slot);
        }
    }

    /// Sets the deadline by the last renewal instead of the one that reaches furthest, so that a shorter renewal takes
    /// back time that was promised (etcd's lease checkpoints).
    pub(super) fn bug_renewal_shortens(&mut self, slot: Slot) {
        if bug!("bug_renewal_shortens") {
            let hot = self.slots.hot_mut(slot);
            hot.deadline = self.clock.after(u64::from(hot.duration_ms));
            self.expiries.remove(std::mem::replace(&mut hot.filed_at, hot.deadline), slot);
            self.expiries.insert(hot.deadline, slot);
        }
    }
}
