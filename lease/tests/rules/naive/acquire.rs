//! The acquire command of the naive table.

use tenure_lease::{Acquire, EndReason, Refusal, Terms};

use super::{Lease, NaiveTable, NoticeSummary, OutcomeSummary, Request, Waiter, sharing::place};

impl NaiveTable {
    pub(super) fn acquire(&mut self, acquire: &Acquire, terms: Terms) -> OutcomeSummary {
        let name = &*acquire.key.name;
        let request = Request {
            principal: self.sender.clone(),
            holder: acquire.holder.to_string(),
            id: acquire.request_id.to_string(),
            duration: acquire.duration_ms,
            reclaim: acquire.reclaim && terms.shards == 0,
            retention: acquire.retention_ms,
            terms,
            number: self.number_of(&acquire.request_id),
        };
        if acquire.wait_ms > 0 && self.find_waiter(name, &request).is_some() {
            self.keep_session(acquire.session.0);
        }
        if let Some(outcome) = self.answer_repeat(acquire, &request) {
            return outcome;
        }
        if self.leases.get(name).is_some_and(|lease| lease.has_done(terms)) {
            return OutcomeSummary::Ended { token: 0, reason: EndReason::AlreadyDone };
        }
        if let Some(in_use) = self.shards_in_use(name).filter(|in_use| *in_use != terms.shards) {
            return OutcomeSummary::ShardsMismatch { in_use };
        }
        if self.may_be_forgotten(name, &request.number) {
            return OutcomeSummary::Ended { token: 0, reason: EndReason::UnknownToken };
        }
        if let Some(refused) = self.too_many_ended(name) {
            return refused;
        }
        let outcome = if terms.shards == 0 { self.acquire_new(acquire, request) } else { self.join(acquire, request) };
        if matches!(outcome, OutcomeSummary::Granted { .. } | OutcomeSummary::Queued { .. }) {
            self.requests.push((acquire.clone(), terms));
        }
        outcome
    }

    fn find_waiter(&self, name: &str, request: &Request) -> Option<Waiter> {
        self.leases.get(name)?.waiters.iter().find(|waiter| waiter.request.has_id_of(request)).cloned()
    }

    /// Answers a request that holds the lease, waits for it, or has ended. Returns `None` if it is a new one.
    fn answer_repeat(&mut self, acquire: &Acquire, request: &Request) -> Option<OutcomeSummary> {
        const MISMATCH: OutcomeSummary = OutcomeSummary::Refused(Refusal::RequestMismatch);
        let name = &*acquire.key.name;
        if let Some((held, _)) = self.holds(name).into_iter().find(|(_, hold)| hold.request.has_id_of(request)) {
            let hold = self.hold(&held);
            if hold.request != *request {
                return Some(MISMATCH);
            }
            if let Some((_, session)) = &mut hold.claim {
                *session = acquire.session.0;
            }
            return Some(OutcomeSummary::Granted { token: self.lease(&held).token, must_renew: true });
        }
        if let Some(waiter) = self.find_waiter(name, request) {
            return Some(if waiter.request == *request { self.answer_waiter(acquire, waiter) } else { MISMATCH });
        }
        let ended = self.find_ended(name, &request.holder, &request.id)?;
        if ended.request.as_ref().is_some_and(|other| other != request) {
            return Some(MISMATCH);
        }
        Some(OutcomeSummary::Ended { token: ended.token, reason: ended.reason })
    }

    /// Answers the repeated request of a waiter.
    fn answer_waiter(&mut self, acquire: &Acquire, waiter: Waiter) -> OutcomeSummary {
        let (name, session) = (&*acquire.key.name, acquire.session.0);
        let moved = NoticeSummary::Moved(waiter.session, waiter.id);
        if waiter.request.terms.shards == 0 && self.is_next(name, waiter.request.terms.share, waiter.place()) {
            let token = self.grant_waiter(name, waiter.id, session, None);
            if waiter.session != session {
                self.notices.push(moved);
            }
            self.settle(name, None);
            return OutcomeSummary::Granted { token, must_renew: true };
        }
        if acquire.wait_ms == 0 {
            self.next_revision();
            self.remove_waiter(name, waiter.id);
            self.notices.push(moved);
            self.settle(name, None);
            return self.denied(name);
        }
        if waiter.session != session {
            self.notices.push(moved);
        }
        let until = self.clock + acquire.wait_ms;
        self.lease(name).waiters.retain(|other| other.id != waiter.id);
        self.enqueue(name, Waiter { session, until, detached: None, ..waiter })
    }

    fn enqueue(&mut self, name: &str, waiter: Waiter) -> OutcomeSummary {
        let (id, lease) = (waiter.id, self.lease(name));
        let at = lease.waiters.iter().filter(|other| other.place() < waiter.place()).count();
        lease.waiters.insert(at, waiter);
        self.settle(name, None);
        OutcomeSummary::Queued { position: at as u32 + 1, waiter: id, token: self.lease(name).token }
    }

    fn acquire_new(&mut self, acquire: &Acquire, request: Request) -> OutcomeSummary {
        let (name, share) = (&*acquire.key.name, request.terms.share);
        let Some(lease) = self.leases.get(name) else {
            let full = share.map_or(self.namespace_full(name, 1), |share| self.no_room_for_sublease(name, share, 0));
            if let Some(refused) = full {
                return refused;
            }
            let lease = Lease { retention: Some(acquire.retention_ms), ..self.new_lease(self.counter + 1) };
            self.leases.insert(name.into(), lease);
            return self.grant_at_once(name, request);
        };
        let is_its_own = lease.hold.as_ref().is_some_and(|hold| {
            hold.request.holder == request.holder && self.may_use(lease) && !hold.is_preempted(self.clock)
        });
        let holds_now = self.is_next(name, share, place(false, request.terms, u64::MAX))
            || (acquire.reclaim && share.is_none() && is_its_own);
        if !holds_now && acquire.wait_ms == 0 {
            return self.denied(name);
        }
        let ahead = if holds_now { 0 } else { lease.waiters.len() };
        if let Some(refused) = share.and_then(|share| self.no_room_for_sublease(name, share, ahead)) {
            return refused;
        }
        if holds_now {
            return self.grant_at_once(name, request);
        }
        if lease.waiters.len() >= self.limits.waiters_per_lease as usize {
            return OutcomeSummary::Refused(Refusal::QueueFull { limit: self.limits.waiters_per_lease });
        }
        self.keep_session(acquire.session.0);
        self.wait(acquire, request)
    }

    /// Gives a new request its place in the queue.
    pub(super) fn wait(&mut self, acquire: &Acquire, request: Request) -> OutcomeSummary {
        let (name, session) = (&*acquire.key.name, acquire.session.0);
        let reclaims = acquire.reclaim && request.terms.shards != 0;
        let id = self.next_revision();
        self.waiters.push((name.into(), id));
        let (since, until) = (self.clock, self.clock + acquire.wait_ms);
        self.enqueue(name, Waiter { id, request, session, since, until, is_successor: false, reclaims, detached: None })
    }

    fn grant_at_once(&mut self, name: &str, request: Request) -> OutcomeSummary {
        if request.terms.share.is_none() {
            return OutcomeSummary::Granted { token: self.take_over(name, request), must_renew: false };
        }
        let revision = self.next_revision();
        let held = self.grant(name, request, None, revision, None);
        OutcomeSummary::Granted { token: self.lease(&held).token, must_renew: false }
    }

    pub(super) fn denied(&mut self, name: &str) -> OutcomeSummary {
        let lease = self.lease(name);
        OutcomeSummary::Denied { token: lease.token, waiters: lease.waiters.len() as u32 }
    }
}
