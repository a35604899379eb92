//! The acquire command: a repeated request is answered from the live state; a new one is granted, queued or denied.

use crate::{
    Acquire, EndReason, LeaseKey, Refusal, SHARED_HOLDER, SessionId, Terms, WaiterId,
    engine::{NoticeKind, Outcome},
    table::{
        ApplyContext, Bid, LeaseTable, Presence, WITH_TERMS, Waiter,
        hold::Grant,
        index::slots::{Claim, Slot},
        queue::NEWEST_WAITER,
        requests::{ANY_FINGERPRINT, NamespaceKey, Numbered, RequestKey, fingerprint},
        usage::{Usage, bytes_of, holder_bytes},
    },
};

/// The answer to a request that has the id of another one but not its parameters.
pub(in crate::table) const REQUEST_MISMATCH: Outcome = Outcome::Refused(Refusal::RequestMismatch);

impl LeaseTable {
    pub(in crate::table) fn acquire(
        &mut self,
        acquire: &Acquire,
        terms: Terms,
        follows_job: bool,
        context: &mut ApplyContext,
    ) -> Outcome {
        let request =
            RequestKey::of(&acquire.key, &acquire.holder, &acquire.request_id, context.sender.principal.as_ref());
        let fingerprint = fingerprint(acquire, terms, follows_job);
        if let Some(slot) = self.subleases.by_request.get(&request).copied().or_else(|| self.slot(&acquire.key)) {
            self.expire_on_touch(slot, context);
        }
        if acquire.wait_ms > 0 && self.requests.contains_key(&request) {
            // This comes before the live state is read: a session that returns may be granted this very lease.
            self.keep_session(acquire.session, context);
        }
        if let Some(outcome) = self.answer_repeat(acquire, request, fingerprint, context) {
            return outcome;
        }
        let bid = Bid { terms, is_successor: false, reclaims: acquire.reclaim && terms.shards != 0, follows_job };
        if let Some(outcome) = self.answer_misfit(&acquire.key, bid) {
            return outcome;
        }
        match self.admit(&acquire.key, &acquire.request_id, context) {
            Ok(numbered) => {
                let (principal, holder) = (context.sender.principal.clone(), acquire.holder.clone());
                let plain = Grant::for_request(principal, holder, acquire.duration_ms, request, fingerprint);
                let grant = Grant { holder_data: acquire.holder_data.clone(), numbered, bid, ..plain };
                if terms.shards == 0 {
                    self.acquire_new(acquire, grant, context)
                } else {
                    self.join(acquire, grant, context)
                }
            }
            Err(outcome) => outcome,
        }
    }

    /// Answers a new request whose due time is done, or whose number of shards is not that of its lease.
    fn answer_misfit(&self, key: &LeaseKey, Bid { terms, follows_job, .. }: Bid) -> Option<Outcome> {
        let Some(slot) = self.slot(key) else { return follows_job.then_some(Outcome::AlreadyDone) };
        if self.is_run_over(slot, terms.due_time, follows_job) {
            return Some(Outcome::AlreadyDone);
        }
        // A caller that names itself like the quarantine holds the lease as anybody does.
        let is_plain = || self.has_safeguards() && self.slots.hot(slot).held && !self.is_quarantined(slot);
        let in_use =
            self.shards_in_use(slot).or_else(|| is_plain().then_some(0)).filter(|in_use| *in_use != terms.shards)?;
        Some(Outcome::ShardsMismatch { in_use })
    }

    /// Decides whether an unknown request may be granted or queued. Returns its number if it has one, or its answer.
    pub(in crate::table) fn admit(
        &mut self,
        key: &LeaseKey,
        request_id: &str,
        context: &ApplyContext,
    ) -> Result<Option<Numbered>, Outcome> {
        let numbered = Numbered::of(&key.namespace, request_id, context.sender.principal.as_ref());
        let numbered = numbered.filter(|_| self.version >= WITH_TERMS);
        if numbered.is_some_and(|numbered| self.ended.numbered.may_be_forgotten(numbered)) {
            return Err(Outcome::Ended { token: 0, reason: EndReason::UnknownToken });
        }
        self.too_many_ended(key).map_or(Ok(numbered), |refusal| Err(Outcome::Refused(refusal)))
    }

    /// Answers a request that is known already. Returns `None` if it is a new one.
    fn answer_repeat(
        &mut self,
        acquire: &Acquire,
        request: RequestKey,
        fingerprint: u64,
        context: &mut ApplyContext,
    ) -> Option<Outcome> {
        // bug_sublease_granted_twice: a retry after a lost answer takes a second permit, and orphans the first
        // (apache/curator#835).
        if let Some(slot) = self.held_by_request(&acquire.key, request)
            && !(crate::bug!("bug_sublease_granted_twice") && self.as_sublease(slot).is_some())
        {
            if self.slots.cold(slot).fingerprint != fingerprint {
                return Some(REQUEST_MISMATCH);
            }
            self.move_claim(slot, acquire.session);
            return Some(Outcome::Granted { lease: self.view(slot), must_renew: true });
        }
        if let Some((id, slot)) = self.requests.get(&request).copied() {
            let known = self.waiter(slot, id).map(|waiter| waiter.fingerprint);
            return Some(if known == Some(fingerprint) {
                self.answer_waiter(acquire, slot, id, context)
            } else {
                REQUEST_MISMATCH
            });
        }
        // bug_granted_twice: only live requests are remembered, so a late retry counts as a new request (Redis-Raft;
        // Jepsen's lost answers).
        if crate::bug!("bug_granted_twice") {
            return None;
        }
        self.answer_ended(&acquire.key, request, fingerprint)
    }

    /// Answers a request that was granted earlier and has ended, or was barred. Returns `None` for any other request.
    pub(in crate::table) fn answer_ended(
        &self,
        key: &LeaseKey,
        request: RequestKey,
        fingerprint: u64,
    ) -> Option<Outcome> {
        let ended = self.ended.by_request(NamespaceKey::of(&key.namespace), request)?;
        let is_same = ended.fingerprint == ANY_FINGERPRINT || ended.fingerprint == fingerprint;
        let outcome = if ended.is_barred() {
            Outcome::Barred
        } else {
            Outcome::Ended { token: ended.token, reason: ended.reason }
        };
        Some(if is_same { outcome } else { REQUEST_MISMATCH })
    }

    /// Answers the repeated request of a waiter, which has reconnected.
    fn answer_waiter(&mut self, acquire: &Acquire, slot: Slot, id: WaiterId, context: &mut ApplyContext) -> Outcome {
        if self.waiter(slot, id).is_some_and(|waiter| self.is_next(slot, waiter.bid, id)) {
            let request = self.waiter(slot, id).map(|waiter| waiter.request).unwrap_or_default();
            let revision = self.next_revision();
            let before = self.waiter(slot, id).map(|waiter| waiter.session);
            let lease = self.grant_waiter(slot, id, revision, None, false, context);
            if let Some(before) = before.filter(|before| *before != acquire.session) {
                context.notify(before, id, NoticeKind::Moved);
                self.move_claim(self.held_by_request(&acquire.key, request).unwrap_or(slot), acquire.session);
            }
            self.settle(slot, None, context);
            return Outcome::Granted { lease, must_renew: true };
        }
        if acquire.wait_ms == 0 {
            let waiter = self.drop_waiter(slot, id);
            context.notify(waiter.session, id, NoticeKind::Moved);
            self.settle_after_leave(slot, context);
            return Outcome::Denied { lease: self.view(slot) };
        }
        self.reattach(slot, id, acquire.session, self.clock.after(acquire.wait_ms), context);
        self.answer_queued(slot, id, context)
    }

    /// Answers a request that has just been given its place, or got it back.
    fn answer_queued(&mut self, slot: Slot, id: WaiterId, context: &mut ApplyContext) -> Outcome {
        let position = self.position(slot, id);
        self.settle(slot, None, context);
        Outcome::Queued { position, waiter: id, lease: self.view(slot) }
    }

    /// Ties an unclaimed grant to the session through which its client came back, so that the end of the old stream no
    /// longer ends the hold.
    fn move_claim(&mut self, slot: Slot, session: SessionId) {
        if let Some(claim) = self.slots.cold(slot).rare().claim.filter(|claim| claim.session != session) {
            self.slots.cold_mut(slot).change_rare(|rare| rare.claim = Some(Claim { session, ..claim }));
        }
    }

    fn acquire_new(&mut self, acquire: &Acquire, grant: Grant, context: &mut ApplyContext) -> Outcome {
        let Some(slot) = self.slot(&acquire.key) else { return self.acquire_absent(acquire, grant, context) };
        let shares = grant.bid.terms.share.is_some();
        let holds_now = self.is_next(slot, grant.bid, NEWEST_WAITER)
            || (acquire.reclaim && !shares && self.is_held_by(slot, &acquire.holder, context));
        if !holds_now && acquire.wait_ms == 0 {
            return Outcome::Denied { lease: self.view(slot) };
        }
        let refusal = if holds_now && !shares {
            self.grant_over_quota(slot, &grant, context)
        } else {
            self.no_room_for_sublease(&acquire.key, &grant, Usage::default(), context)
        };
        if let Some(refusal) = refusal {
            return Outcome::Refused(refusal);
        }
        if !holds_now {
            return match self.no_room_in_queue(&acquire.key, Some(slot), context) {
                Some(refusal) => Outcome::Refused(refusal),
                None => self.enqueue(slot, acquire, grant, context),
            };
        }
        let revision = self.next_revision();
        if !shares {
            return Outcome::Granted { lease: self.take_over(slot, grant, revision, context), must_renew: false };
        }
        let lease = self.grant_sublease(slot, grant, revision, None, context);
        self.settle(slot, None, context);
        Outcome::Granted { lease, must_renew: false }
    }

    /// Creates a lease, and grants it or its first sublease.
    fn acquire_absent(&mut self, acquire: &Acquire, grant: Grant, context: &mut ApplyContext) -> Outcome {
        let key = &acquire.key;
        let lease_with = |holder, data| {
            let bytes = bytes_of(&key.name, [&acquire.labels, &acquire.annotations]) + holder_bytes(holder, data);
            Usage { leases: 1, bytes, waiters: 0 }
        };
        let refusal = if grant.bid.terms.share.is_some() {
            self.no_room_for_sublease(key, &grant, lease_with(SHARED_HOLDER, &[]), context)
        } else {
            let new = lease_with(&grant.holder, &grant.holder_data);
            self.namespace_full(key, 1).or_else(|| self.over_quota(key, new, new, context))
        };
        if let Some(refusal) = refusal {
            return Outcome::Refused(refusal);
        }
        let revision = self.next_revision();
        let slot = self.create_for(acquire, revision, context);
        Outcome::Granted { lease: self.grant(slot, grant, revision, None, context), must_renew: false }
    }

    /// Creates the lease of a request, as part of the change `revision`.
    pub(super) fn create_for(&mut self, acquire: &Acquire, revision: u64, context: &ApplyContext) -> Slot {
        let (labels, annotations) = (self.shared(&acquire.labels), self.shared(&acquire.annotations));
        self.create(&acquire.key, labels, annotations, Some(acquire.retention_ms), context, revision)
    }

    /// Returns the refusal if another waiter of a lease would exceed a limit or a quota.
    pub(super) fn no_room_in_queue(
        &self,
        key: &LeaseKey,
        slot: Option<Slot>,
        context: &ApplyContext,
    ) -> Option<Refusal> {
        let limit = self.limits.waiters_per_lease;
        if slot.map_or(0, |slot| self.queue_len(slot)) >= limit as usize {
            return Some(Refusal::QueueFull { limit });
        }
        let place = Usage { waiters: 1, ..Usage::default() };
        self.over_quota(key, place, place, context)
    }

    /// Puts a new request into the queue of a lease, which has room for it.
    pub(super) fn enqueue(
        &mut self,
        slot: Slot,
        acquire: &Acquire,
        grant: Grant,
        context: &mut ApplyContext,
    ) -> Outcome {
        self.keep_session(acquire.session, context);
        let id = WaiterId(self.next_revision());
        let waiter = Waiter {
            request: grant.request,
            fingerprint: grant.fingerprint,
            numbered: grant.numbered,
            principal: grant.principal,
            holder: grant.holder,
            holder_data: grant.holder_data,
            duration_ms: grant.duration_ms,
            bid: grant.bid,
            session: acquire.session,
            since: (self.version != 0).then_some(self.clock),
            until: self.clock.after(acquire.wait_ms),
            presence: Presence::Attached,
        };
        self.insert_waiter(slot, id, waiter);
        self.counts.reorderings += u64::from((self.position(slot, id) as usize) < self.queue_len(slot));
        self.answer_queued(slot, id, context)
    }

    /// Returns the refusal for a new request if the namespace of this lease has too many ended holds. Every hold must
    /// be remembered after its end, so nothing more can be granted or queued until there is room.
    pub(in crate::table) fn too_many_ended(&mut self, key: &LeaseKey) -> Option<Refusal> {
        if self.follows_first_rules() {
            return self.too_many_ended_by_first_rules();
        }
        let namespace = NamespaceKey::of(&key.namespace);
        if self.ended.has_room(namespace) {
            return None;
        }
        // Holds that are due to be forgotten make room first, even if this entry has already forgotten as many as it
        // may.
        self.forget_ended();
        (!self.ended.has_room(namespace)).then(|| self.wait_for_room())
    }
}
