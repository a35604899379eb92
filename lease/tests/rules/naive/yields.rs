//! Yields, successors and preemption in the naive table.

use std::collections::BTreeSet;

use tenure_lease::{EndReason, Refusal, ReleaseOutcome, Yield};

use super::{NaiveTable, OutcomeSummary, Request, UPDATED, Waiter, sharing::parent};

impl NaiveTable {
    pub(super) fn ask_to_yield(&mut self, hold: &Yield) -> OutcomeSummary {
        let name = &self.meant(&hold.key.name, hold.token);
        let Some(lease) = self.leases.get(name).cloned() else { return OutcomeSummary::Refused(Refusal::NotFound) };
        let token = lease.token;
        if lease.hold.is_none() || lease.token != hold.token {
            return OutcomeSummary::Released { outcome: ReleaseOutcome::NotHolder, token: Some(token) };
        }
        if lease.is_shared() {
            return OutcomeSummary::Refused(self.held_by_another(&lease));
        }
        if hold.successor.as_ref().is_some_and(|successor| !self.name_successor(name, successor)) {
            return OutcomeSummary::NoSuchWaiter { token, waiters: lease.waiters.len() as u32 };
        }
        self.begin_yield(name, hold.drain_ms);
        self.settle(parent(name), None);
        OutcomeSummary::Yielding { token }
    }

    /// Sets the time of a yield, or brings it forward.
    pub(super) fn begin_yield(&mut self, name: &str, drain: Option<u32>) {
        let drain = drain.or(self.hold(name).request.terms.drain_ms).unwrap_or(self.lease(name).duration);
        let time = self.clock + u64::from(drain);
        if self.hold(name).yield_at.is_none_or(|present| time < present) {
            self.hold(name).yield_at = Some(time);
            let revision = self.next_revision();
            let lease = self.lease(name);
            (lease.revision, lease.renew_revision) = (revision, revision);
            self.events.push((revision, UPDATED, name.into(), None));
        }
    }

    /// Makes the first attached waiter of this name the only successor. Returns false if there is none.
    pub(super) fn name_successor(&mut self, name: &str, holder: &str) -> bool {
        let (owner, version) = (self.hold(name).request.principal.clone(), self.version);
        let waiters = &mut self.lease(parent(name)).waiters;
        let users: BTreeSet<_> =
            waiters.iter().filter(|it| it.request.holder == holder).map(|it| &it.request.principal).collect();
        let counts = |request: &Request| version < 8 || users.len() == 1 || request.principal == owner;
        let mut candidates = waiters.iter().filter(|it| it.detached.is_none() && it.request.terms.shards == 0);
        let named = candidates.find(|waiter| waiter.request.holder == holder && counts(&waiter.request));
        let Some(id) = named.map(|waiter| waiter.id) else { return false };
        waiters.iter_mut().for_each(|waiter| waiter.is_successor = waiter.id == id);
        waiters.sort_by_key(Waiter::place);
        true
    }

    /// Returns the time from which the first attached waiter makes the holder yield, if both have agreed to that.
    pub(super) fn preemption_time(&self, name: &str) -> Option<u64> {
        let (hold, first) = (self.leases[name].hold.as_ref()?, self.first_attached(name)?);
        let (held, waiting) = (hold.request.terms, first.request.terms);
        let is_higher =
            !hold.is_successor && ((first.is_successor && self.version < 8) || waiting.priority > held.priority);
        let may_be_asked = is_higher && held.drain_ms.is_some() && hold.yield_at.is_none();
        waiting.preempt_after_ms.filter(|_| may_be_asked).map(|after| first.since + u64::from(after))
    }

    /// Grants a whole lease. A present hold ends as RECLAIMED.
    pub(super) fn take_over(&mut self, name: &str, request: Request) -> u64 {
        let revision = self.next_revision();
        let before = self.lease(name).hold.clone();
        let ended = before.is_some().then(|| self.close_hold(name, EndReason::Reclaimed, revision));
        self.begin_hold(name, request, None, revision, ended);
        self.inherit(name, before);
        self.settle(name, None);
        revision
    }
}
