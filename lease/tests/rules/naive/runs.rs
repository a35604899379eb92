//! Due times, their completion, and the recent holds of a lease in the naive table.

use tenure_lease::{Complete, EndReason, Refusal, Terms, UnixMillis};

use super::{Hold, HoldSummary, Lease, NaiveTable, OutcomeSummary, UPDATED};

impl Lease {
    pub(super) fn has_done(&self, terms: Terms) -> bool {
        terms.due_time.is_some() && terms.due_time <= self.done_until
    }

    /// Returns all holds that the lease has had, the newest first.
    pub(super) fn history(&self) -> impl Iterator<Item = HoldSummary> {
        self.hold.iter().map(|hold| hold.summary(self.token, None)).chain(self.past.iter().rev().copied())
    }
}

impl Hold {
    pub(super) fn summary(&self, token: u64, renew_time: Option<UnixMillis>) -> HoldSummary {
        (token, self.request.terms.due_time, self.has_completed, renew_time)
    }
}

impl NaiveTable {
    pub(super) fn complete(&mut self, hold: &Complete) -> OutcomeSummary {
        let (name, token) = (&self.meant(&hold.key.name, hold.token), hold.token);
        let Some(lease) = self.leases.get(name) else { return OutcomeSummary::Refused(Refusal::NotFound) };
        let remembered = 8 + usize::from(lease.hold.is_some());
        let is_foreign = self.owners.get(&token).zip(self.sender.as_ref()).is_some_and(|(owner, it)| owner != it);
        if !(is_foreign && self.version >= 8)
            && lease.history().take(remembered).any(|(other, _, has_completed, _)| other == token && has_completed)
        {
            return OutcomeSummary::Completed { revision: lease.revision };
        }
        if lease.hold.is_none() || lease.token != token || !self.may_use(lease) {
            let reason = self.renewable(token, Some(&hold.key.name)).expect_err("the token does not hold this lease");
            return OutcomeSummary::Ended { token, reason };
        }
        let Some(due_time) = self.hold(name).request.terms.due_time else {
            return OutcomeSummary::NotARun { token, waiters: self.lease(name).waiters.len() as u32 };
        };
        self.hold(name).has_completed = true;
        let revision = self.next_revision();
        let lease = self.lease(name);
        (lease.done_until, lease.revision, lease.renew_revision) = (Some(due_time), revision, revision);
        self.events.push((revision, UPDATED, name.into(), None));

        let lease = &self.leases[name];
        let done = lease.waiters.iter().filter(|waiter| lease.has_done(waiter.request.terms));
        let mut done: Vec<_> = done.map(|waiter| (waiter.request.terms.due_time, waiter.id)).collect();
        done.sort();
        for (_, id) in done {
            self.end_wait(name, id, EndReason::AlreadyDone);
        }
        self.settle(name, None);
        OutcomeSummary::Completed { revision: self.lease(name).revision }
    }
}
