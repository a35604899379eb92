//! The acquire command of the naive table.

use tenure_lease::{Acquire, EndReason, Refusal};

use super::{Lease, NaiveTable, NoticeSummary, OutcomeSummary, Request, Waiter};

impl NaiveTable {
    pub(super) fn acquire(&mut self, acquire: &Acquire) -> OutcomeSummary {
        let name = &*acquire.key.name;
        let request = Request {
            principal: self.sender.clone(),
            holder: acquire.holder.to_string(),
            id: acquire.request_id.to_string(),
            duration: acquire.duration_ms,
            reclaim: acquire.reclaim,
            retention: acquire.retention_ms,
            number: self.number_of(&acquire.request_id),
        };
        if acquire.wait_ms > 0 && self.find_waiter(name, &request).is_some() {
            self.keep_session(acquire.session.0);
        }
        if let Some(outcome) = self.answer_repeat(acquire, &request) {
            return outcome;
        }
        if self.may_be_forgotten(name, &request.number) {
            return OutcomeSummary::Ended { token: 0, reason: EndReason::UnknownToken };
        }
        if let Some(refused) = self.too_many_ended(name) {
            return refused;
        }
        self.acquire_new(acquire, request)
    }

    fn find_waiter(&self, name: &str, request: &Request) -> Option<Waiter> {
        self.leases.get(name)?.waiters.iter().find(|waiter| waiter.request.has_id_of(request)).cloned()
    }

    /// Answers a request that holds the lease, waits for it, or has ended. Returns `None` if it is a new one.
    fn answer_repeat(&mut self, acquire: &Acquire, request: &Request) -> Option<OutcomeSummary> {
        const MISMATCH: OutcomeSummary = OutcomeSummary::Refused(Refusal::RequestMismatch);
        let name = &*acquire.key.name;
        if let Some(lease) = self.leases.get_mut(name)
            && let Some(hold) = lease.hold.as_mut().filter(|hold| hold.request.has_id_of(request))
        {
            if hold.request != *request {
                return Some(MISMATCH);
            }
            if let Some((_, session)) = &mut hold.claim {
                *session = acquire.session.0;
            }
            return Some(OutcomeSummary::Granted { token: lease.token, must_renew: true });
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
        if self.lease(name).hold.is_none() {
            let revision = self.next_revision();
            self.remove_waiter(name, waiter.id);
            self.grant(name, waiter.request, Some((waiter.id, session)), revision, None);
            if waiter.session != session {
                self.notices.push(moved);
            }
            return OutcomeSummary::Granted { token: revision, must_renew: true };
        }
        if acquire.wait_ms == 0 {
            self.next_revision();
            self.remove_waiter(name, waiter.id);
            self.notices.push(moved);
            return self.denied(name);
        }
        if waiter.session != session {
            self.notices.push(moved);
        }
        let until = self.clock + acquire.wait_ms;
        let lease = self.lease(name);
        let at = lease.waiters.iter().position(|other| other.id == waiter.id).expect("the waiter exists");
        lease.waiters[at] = Waiter { session, until, detached: None, ..waiter };
        OutcomeSummary::Queued { position: at as u32 + 1, waiter: lease.waiters[at].id, token: lease.token }
    }

    fn acquire_new(&mut self, acquire: &Acquire, request: Request) -> OutcomeSummary {
        let name = &*acquire.key.name;
        let granted = |revision| OutcomeSummary::Granted { token: revision, must_renew: false };
        let Some(lease) = self.leases.get(name) else {
            if let Some(refused) = self.namespace_full(name) {
                return refused;
            }
            let revision = self.next_revision();
            let retention = Some(acquire.retention_ms);
            let lease = Lease { create_revision: revision, retention, idle_since: self.clock, ..Lease::default() };
            self.leases.insert(name.into(), lease);
            self.grant(name, request, None, revision, None);
            return granted(revision);
        };
        let Some(hold) = &lease.hold else {
            let revision = self.next_revision();
            self.grant(name, request, None, revision, None);
            return granted(revision);
        };
        if acquire.reclaim && hold.request.holder == request.holder && self.may_use(lease) {
            let revision = self.next_revision();
            let ended = self.close_hold(name, EndReason::Reclaimed, revision);
            self.grant(name, request, None, revision, Some(ended));
            return granted(revision);
        }
        if acquire.wait_ms == 0 {
            return self.denied(name);
        }
        if lease.waiters.len() >= self.limits.waiters_per_lease as usize {
            return OutcomeSummary::Refused(Refusal::QueueFull { limit: self.limits.waiters_per_lease });
        }
        self.keep_session(acquire.session.0);
        let id = self.next_revision();
        self.waiters.push((name.into(), id));
        let until = self.clock + acquire.wait_ms;
        let lease = self.lease(name);
        lease.waiters.push(Waiter { id, request, session: acquire.session.0, until, detached: None });
        OutcomeSummary::Queued { position: lease.waiters.len() as u32, waiter: id, token: lease.token }
    }

    fn denied(&mut self, name: &str) -> OutcomeSummary {
        let lease = self.lease(name);
        OutcomeSummary::Denied { token: lease.token, waiters: lease.waiters.len() as u32 }
    }
}
