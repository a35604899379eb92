//! The release command. It names a hold by its token, or by its request if the token never arrived. Releases are
//! idempotent, and grant the lease to the next waiter in the same change. The same holds for the revoke command.

use std::sync::Arc;

use crate::{
    EndReason, LeaseKey, Refusal, Release, ReleaseBy, ReleaseOutcome, Revoke, WaiterId,
    engine::{HoldResult, NoticeKind, Outcome},
    table::{
        ApplyContext, LeaseTable, Waiter,
        index::{ended::Ended, slots::Slot},
        requests::{ANY_FINGERPRINT, NamespaceKey, RequestKey},
    },
};

impl LeaseTable {
    pub(in crate::table) fn release(
        &mut self,
        release: &Release,
        successor: Option<&str>,
        result: Option<&Arc<HoldResult>>,
        context: &mut ApplyContext,
    ) -> Outcome {
        let outcome = match &release.by {
            ReleaseBy::Token(token) => self.release_token(&release.key, *token, successor, result, context),
            // bug_gives_back_renewed: a replica releases a grant whose stream broke, although the holder has repeated
            // its request and renewed the hold (similar to etcd#17470).
            ReleaseBy::Undelivered(token) if self.was_renewed(*token) && !crate::bug!("bug_gives_back_renewed") => {
                ReleaseOutcome::NotHolder
            }
            ReleaseBy::Undelivered(token) if self.may_be_late_reclaim(*token) => ReleaseOutcome::NotHolder,
            ReleaseBy::Undelivered(token) => self.release_token(&release.key, *token, None, None, context),
            ReleaseBy::Request { holder, request_id } => {
                match self.release_request(&release.key, holder, request_id, context) {
                    Ok(outcome) => outcome,
                    Err(refusal) => return Outcome::Refused(refusal),
                }
            }
        };
        Outcome::Released { outcome, lease: self.view_of(&release.key) }
    }

    pub(in crate::table) fn revoke(&mut self, revoke: &Revoke, context: &mut ApplyContext) -> Outcome {
        let Some(slot) = self.slot_for(&revoke.key, revoke.token) else { return Outcome::Refused(Refusal::NotFound) };
        self.expire_on_touch(slot, context);
        if let Some(refusal) = self.placeholder_stays(slot, revoke.token) {
            return Outcome::Refused(refusal);
        }
        // bug_stale_revoke: a revocation that is sent again ends the hold of the next holder.
        let token = if crate::bug!("bug_stale_revoke") { self.slots.hot(slot).token } else { revoke.token };
        if self.tokens.get(token, &self.slots) == Some(slot) {
            self.end_hold(slot, EndReason::Revoked, false, context);
        }
        let was_revoked = self.ended.by_token(revoke.token).is_some_and(|ended| ended.reason == EndReason::Revoked);
        let outcome = if was_revoked { ReleaseOutcome::Released } else { ReleaseOutcome::NotHolder };
        Outcome::Released { outcome, lease: Some(self.view(slot)) }
    }

    /// Tells whether the token holds a lease and was renewed since the grant.
    fn was_renewed(&self, token: u64) -> bool {
        self.tokens.get(token, &self.slots).is_some_and(|slot| self.slots.hot(slot).renew_revision > token)
    }

    /// Tells whether a token has reclaimed a hold, and no renewal shows that a living process has received it. The holder
    /// before may then still work, so only a caller that knows the token can release it.
    pub(super) fn may_be_late_reclaim(&self, token: u64) -> bool {
        let Some(slot) = self.tokens.get(token, &self.slots).filter(|_| self.has_safeguards()) else { return false };
        let (hot, cold) = (self.slots.hot(slot), self.slots.cold(slot));
        let before = cold.past_holds().last().and_then(|past| past.hold().end_reason);
        // Edits and yields by others raise both revisions, and leave the time of the renewal alone.
        let is_renewed = hot.renew_revision > cold.revision || hot.renew_time != cold.acquire_time;
        // bug_reclaim_given_back: a late reclaim is given up, and another holder begins while the first still works.
        before == Some(EndReason::Reclaimed) && !is_renewed && !crate::bug!("bug_reclaim_given_back")
    }

    fn release_token(
        &mut self,
        key: &LeaseKey,
        token: u64,
        successor: Option<&str>,
        result: Option<&Arc<HoldResult>>,
        context: &mut ApplyContext,
    ) -> ReleaseOutcome {
        // bug_stale_release: a former holder ends the hold of the present one (a lock that is deleted by its name, as
        // by Redis' DEL without a comparison).
        let is_newest =
            |slot: &Slot| token != 0 && (self.slots.hot(*slot).token == token || crate::bug!("bug_stale_release"));
        match self.slot_for(key, token).filter(is_newest) {
            Some(slot) if !self.may_use_hold(slot, context.sender.principal.as_ref()) => ReleaseOutcome::NotHolder,
            Some(slot) if self.slots.hot(slot).held => {
                self.take_result(slot, result, context);
                if let Some(successor) = successor {
                    self.name_successor(slot, successor);
                }
                self.end_hold(slot, EndReason::Released, false, context);
                ReleaseOutcome::Released
            }
            Some(_) => ReleaseOutcome::AlreadyReleased,
            // A repeated release gets the same answer, even if the lease has another holder now or was deleted.
            None if self.ended.by_token(token).is_some_and(|ended| ended.reason == EndReason::Released) => {
                ReleaseOutcome::AlreadyReleased
            }
            None => ReleaseOutcome::NotHolder,
        }
    }

    fn release_request(
        &mut self,
        key: &LeaseKey,
        holder: &str,
        request_id: &str,
        context: &mut ApplyContext,
    ) -> Result<ReleaseOutcome, Refusal> {
        let request = RequestKey::of(key, holder, request_id, context.sender.principal.as_ref());
        if let Some(slot) = self.held_by_request(key, request) {
            if self.may_be_late_reclaim(self.slots.hot(slot).token) {
                return Ok(ReleaseOutcome::NotHolder);
            }
            self.end_hold(slot, EndReason::Released, false, context);
            return Ok(ReleaseOutcome::Released);
        }
        if let Some((id, slot)) = self.requests.get(&request).copied() {
            self.release_waiter(key, slot, id, context);
            self.set_missed(slot, 0);
            self.settle_after_leave(slot, context);
            return Ok(ReleaseOutcome::Released);
        }
        let is_new = self.ended.by_request(NamespaceKey::of(&key.namespace), request).is_none();
        if is_new && let Some(refusal) = self.too_many_ended_by_first_rules() {
            return Err(refusal);
        }
        Ok(self.bar_request(key, request))
    }

    /// Removes a waiter whose request is released. The caller must settle the lease.
    pub(super) fn release_waiter(
        &mut self,
        key: &LeaseKey,
        slot: Slot,
        id: WaiterId,
        context: &mut ApplyContext,
    ) -> Waiter {
        let waiter = self.drop_waiter(slot, id);
        context.notify(waiter.session, id, NoticeKind::Ended(EndReason::Released));
        // A copy of the request that arrives later must not queue again.
        self.bar(key, waiter.request, EndReason::Released, waiter.fingerprint);
        waiter
    }

    /// Ends a request that neither holds nor waits, so that it is not granted if it arrives later.
    pub(super) fn bar_request(&mut self, key: &LeaseKey, request: RequestKey) -> ReleaseOutcome {
        if let Some(ended) = self.ended.by_request(NamespaceKey::of(&key.namespace), request) {
            // A repeated release gets the same answer as the first.
            return if ended.is_barred() { ReleaseOutcome::Barred } else { ReleaseOutcome::AlreadyReleased };
        }
        self.bar(key, request, EndReason::Barred, ANY_FINGERPRINT);
        ReleaseOutcome::Barred
    }

    fn bar(&mut self, key: &LeaseKey, request: RequestKey, reason: EndReason, fingerprint: u64) {
        let namespace = self.counted_in(&key.namespace);
        self.ended.bar(Ended { namespace, request, token: 0, reason, fingerprint, ended_at: self.clock });
    }
}
