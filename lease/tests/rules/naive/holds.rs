//! Grants, the ends of holds, and the memory of ended requests in the naive table.

use tenure_lease::{EndReason, Refusal};

use super::{
    ACQUIRED, Ended, Hold, NaiveTable, NoticeSummary, OutcomeSummary, Request, Waiter, entry, namespace,
    sharing::{Ending, parent},
};

impl NaiveTable {
    /// Gives a free lease or sublease its hold as the change `revision`, which may have ended a hold.
    pub(super) fn begin_hold(
        &mut self,
        name: &str,
        request: Request,
        claim: Option<(u64, u64)>,
        revision: u64,
        ended: Option<(u64, EndReason)>,
    ) {
        let now = self.clock;
        let opens_account = self.version >= 9 && request.terms.due_time.is_some();
        let is_job = self.version == 9 && opens_account;
        self.owners.extend(request.principal.clone().map(|owner| (revision, owner)));
        let lease = self.lease(name);
        let initial = if claim.is_some() { request.duration.min(2000) } else { request.duration };
        if lease.last_holder.as_ref().is_some_and(|last| *last != request.holder) {
            lease.transitions += 1;
        }
        lease.last_holder = Some(request.holder.clone());
        lease.owner = request.principal.clone();
        lease.duration = request.duration;
        lease.token = revision;
        lease.revision = revision;
        lease.renew_revision = revision;
        lease.expired = false;
        lease.is_missed = false;
        lease.has_account |= opens_account;
        lease.is_job |= is_job;
        lease.data.clear();
        lease.data_sequences.clear();
        let deadline = now + u64::from(initial);
        lease.hold = Some(Hold {
            request,
            deadline,
            claim,
            yield_at: None,
            is_successor: false,
            is_placeholder: false,
            grants_from: 0,
            yields_from: 0,
            renewed_at: now,
            has_completed: false,
            reclaimed_at: None,
        });
        self.tokens.push(revision);
        self.events.push((revision, ACQUIRED, name.into(), ended));
    }

    /// Gives a new hold what it inherits from the one that it has reclaimed, if there was one.
    pub(super) fn inherit(&mut self, name: &str, before: Option<Hold>) {
        let (Some(before), now, version) = (before, self.clock, self.version) else { return };
        let hold = self.hold(name);
        (hold.yield_at, hold.is_successor, hold.reclaimed_at) = (before.yield_at, before.is_successor, Some(now));
        if version >= 8 {
            hold.deadline = hold.deadline.max(before.deadline);
        }
    }

    /// Ends a hold as the change `revision`, and remembers its request. Returns the token and the reason.
    pub(super) fn close_hold(&mut self, name: &str, reason: EndReason, revision: u64) -> (u64, EndReason) {
        self.note_end(name, reason);
        let (now, has_facts) = (self.clock, self.version >= 7);
        let fails = self.version >= 10 && reason == EndReason::Expired;
        let lease = self.lease(name);
        let hold = lease.hold.take().expect("the lease is held");
        lease.is_job |= fails && lease.has_account && hold.request.terms.due_time.is_some();
        let token = lease.token;
        let ran_out = [EndReason::Expired, EndReason::Unclaimed, EndReason::Preempted].contains(&reason);
        lease.past.push(hold.summary(token, (has_facts && ran_out).then(|| entry(hold.renewed_at, []).wall)));
        lease.idle_since = now;
        lease.revision = revision;
        lease.renew_revision = revision;
        if hold.is_placeholder {
            return (token, reason);
        }
        let Request { principal, holder, id, number, .. } = hold.request.clone();
        let request = Some(hold.request);
        self.ended.push(Ended {
            name: parent(name).into(),
            principal,
            holder,
            id,
            request,
            token,
            reason,
            at: now,
            number: number.0,
        });
        self.forget_numbered();
        (token, reason)
    }

    /// Ends a hold and grants a whole lease to the next attached waiter, in one change. The end of a sublease is a
    /// change of its own.
    pub(super) fn end_hold(&mut self, name: &str, reason: EndReason, expired: bool) {
        let revision = self.next_revision();
        let hold = self.close_hold(name, reason, revision);
        self.settle(name, Some(Ending { revision, hold, expired }));
        self.settle(parent(name), None);
    }

    /// Removes a waiter as a change of its own, and tells it why.
    pub(super) fn end_wait(&mut self, name: &str, id: u64, reason: EndReason) -> Waiter {
        self.next_revision();
        let waiter = self.remove_waiter(name, id);
        self.notices.push(NoticeSummary::Ended(waiter.session, id, reason));
        waiter
    }

    pub(super) fn remove_waiter(&mut self, name: &str, id: u64) -> Waiter {
        let (now, is_group) = (self.clock, self.version >= 8 && self.group(name).is_some());
        let lease = self.lease(name);
        let at = lease.waiters.iter().position(|waiter| waiter.id == id).expect("the waiter exists");
        let waiter = lease.waiters.remove(at);
        lease.is_missed |= is_group && lease.waiters.is_empty();
        if lease.hold.is_none() && lease.waiters.is_empty() {
            lease.idle_since = now;
        }
        waiter
    }

    /// Returns the ended request with this name that the sender of the present command has sent.
    pub(super) fn find_ended(&self, name: &str, holder: &str, id: &str) -> Option<&Ended> {
        let is_named = |ended: &&Ended| ended.name == name && ended.holder == holder && ended.id == id;
        self.ended.iter().filter(is_named).find(|ended| ended.principal == self.sender)
    }

    /// Remembers a bar. If there is no room, the oldest bar of the same namespace is forgotten.
    pub(super) fn bar(&mut self, bar: Ended) {
        let (own, total) = self.count_ended(&bar.name, true);
        if own >= 2 * (self.capacity.1 - total) {
            let oldest =
                self.ended.iter().position(|ended| ended.token == 0 && namespace(&ended.name) == namespace(&bar.name));
            self.ended.remove(oldest.expect("two namespaces cannot use up the room for bars"));
        }
        self.ended.push(bar);
    }

    /// Returns the refusal for a new request if no further hold of this namespace could be remembered after its end.
    pub(super) fn too_many_ended(&self, name: &str) -> Option<OutcomeSummary> {
        let (own, total) = self.count_ended(name, false);
        let own = own + self.floors.iter().filter(|floor| floor.client.0 == namespace(name)).count();
        let total = total + self.floors.len();
        let holds = self.ended.iter().filter(|ended| ended.token != 0 && ended.number.is_none());
        let oldest = holds.map(|ended| ended.at).chain(self.floors.iter().map(|floor| floor.at)).min();
        let remaining = oldest.map_or(0, |at| (at + 300_000).saturating_sub(self.clock));
        (own >= 2 * self.capacity.0.saturating_sub(total))
            .then_some(OutcomeSummary::Refused(Refusal::TooManyEnded { retry_ms: remaining + 1 }))
    }

    /// Counts the bars or the ended holds without a number: those of this lease's namespace, and all.
    fn count_ended(&self, name: &str, bars: bool) -> (usize, usize) {
        let counted = || self.ended.iter().filter(move |ended| (ended.token == 0) == bars && ended.number.is_none());
        (counted().filter(|ended| namespace(&ended.name) == namespace(name)).count(), counted().count())
    }
}
