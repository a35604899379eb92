//! The release command. It grants the lease to its next waiter in the same change, and can be retried.
//!
//! It names a hold by its token or its request, never by its lease alone. So a delayed copy cannot end a later hold.

use std::sync::Arc;

use super::{context::Context, handover, holds::Trigger, ownership, quarantine, queue};
use crate::{
    index::{
        deleted::DeletedHold,
        queue::Waiter,
        request::RequestId,
        slots::{HoldKind, Slot},
        writes::{Write, WriteResult},
    },
    store::Store,
    types::{
        EndReason, HoldResult, LeaseKey, LeaseTime, NoticeKind, Outcome, Refusal, Release, ReleaseBy, ReleaseOutcome,
        WaiterId,
        digest::{ANY_FINGERPRINT, RequestKey},
    },
};

/// What a holder may add to the release of its token.
#[derive(Clone, Copy, Default)]
pub(crate) struct ReleaseOptions<'a> {
    /// The holder name of the waiter that is to be granted the lease next.
    pub(crate) successor: Option<&'a str>,
    /// The success or failure of the holder's work.
    pub(crate) result: Option<&'a Arc<HoldResult>>,
}

pub(crate) fn release(
    cx: &mut Context<'_>,
    release: &Release,
    options: ReleaseOptions<'_>,
) -> Result<Outcome, Refusal> {
    let key = &release.key;
    let outcome = match &release.by {
        ReleaseBy::Token(token) if release_deleted(cx, key, |hold| hold.token == *token) => ReleaseOutcome::Released,
        ReleaseBy::Token(token) => release_token(cx, key, *token, options),
        ReleaseBy::Undelivered(token) => release_undelivered(cx, key, *token),
        ReleaseBy::Request { holder, request_id } => {
            let request = RequestKey::of(key, holder, request_id, cx.principal());
            release_request(cx, key, request)?
        }
    };
    let lease = cx.store.slot(key).map(|slot| cx.store.view(slot));
    Ok(Outcome::Released { outcome, lease })
}

fn release_token(cx: &mut Context<'_>, key: &LeaseKey, token: u64, options: ReleaseOptions<'_>) -> ReleaseOutcome {
    let Some(slot) = slot_with_newest_token(cx.store, key, token) else {
        // A retry is recognised even if the lease has another holder by now, or was deleted.
        return time_of_release(cx.store, token).map_or(ReleaseOutcome::NotHolder, |_| ReleaseOutcome::AlreadyReleased);
    };
    if !ownership::may_use(cx.store, slot, cx.principal()) {
        return ReleaseOutcome::NotHolder;
    }
    if !cx.store.hot(slot).held {
        return ReleaseOutcome::AlreadyReleased;
    }
    // A revoked holder has no say in the result or the successor.
    let is_revoked = cx.store.hot(slot).kind == HoldKind::Revoked;
    if is_revoked {
        remember_release(cx.store, token);
    }
    if let Some(result) = options.result.filter(|_| !is_revoked) {
        cx.extensions.result_reported(cx.store, slot, result, cx.wall);
    }
    if let Some(successor) = options.successor.filter(|_| !is_revoked) {
        // If the successor is not waiting, the first waiter is granted the lease as usual.
        queue::name_successor(cx.store, slot, successor);
    }
    handover::end_hold(cx, slot, EndReason::Released, Trigger::Command);
    ReleaseOutcome::Released
}

/// Ends the hold that a deleted lease had, if `is_meant` accepts it and it is the sender's. Returns whether it has.
pub(crate) fn release_deleted(
    cx: &mut Context<'_>,
    key: &LeaseKey,
    is_meant: impl FnOnce(&DeletedHold) -> bool,
) -> bool {
    if cx.store.deleted.is_empty() {
        return false;
    }
    let principal = cx.principal().cloned();
    let is_meant = |hold: &DeletedHold| hold.belongs_to(principal.as_ref()) && is_meant(hold);
    let Some(token) = quarantine::end_deleted(cx, key, EndReason::Released, is_meant) else { return false };
    remember_release(cx.store, token);
    true
}

/// Remembers the release of a revoked hold for a retry, because its end reason does not tell.
fn remember_release(store: &mut Store, token: u64) {
    let (request, result) = (RequestKey::of_token(token), WriteResult::Interrupted(token));
    store.writes.remember(Write { request, fingerprint: ANY_FINGERPRINT, at: store.clock, result });
}

/// Returns when a token was released, if that is remembered.
pub(crate) fn time_of_release(store: &Store, token: u64) -> Option<LeaseTime> {
    let ended = store.ended.by_token(token)?;
    match ended.reason {
        EndReason::Released => Some(ended.ended_at),
        EndReason::Revoked => store.writes.get(RequestKey::of_token(token)).map(|release| release.at),
        _ => None,
    }
}

/// Returns the lease `key` if its newest hold, live or not, has this token.
fn slot_with_newest_token(store: &Store, key: &LeaseKey, token: u64) -> Option<Slot> {
    if token == 0 {
        return None;
    }
    let slot = store.slot_for(key, token)?;
    // A former holder ends the hold of the current one, like a lock that Redis' DEL deletes without a comparison.
    if bug!("bug_stale_release") {
        return Some(slot);
    }
    (store.hot(slot).token == token).then_some(slot)
}

/// Releases a grant that a replica could not deliver to its client.
fn release_undelivered(cx: &mut Context<'_>, key: &LeaseKey, token: u64) -> ReleaseOutcome {
    if let Some(slot) = cx.store.slot_of_token(token) {
        // A renewal proves that a retry of the request has delivered the grant after all.
        let mut was_delivered = cx.store.hot(slot).renew_revision > token;
        // A replica releases a grant whose stream broke, although its holder has renewed it (similar to etcd#17470).
        if bug!("bug_gives_back_renewed") {
            was_delivered = false;
        }
        if was_delivered || ownership::may_be_late_reclaim(cx.store, slot) {
            return ReleaseOutcome::NotHolder;
        }
    }
    release_token(cx, key, token, ReleaseOptions::default())
}

/// Cancels an acquire request whose client never learned the outcome. The request may hold, wait, or be still on its
/// way.
fn release_request(cx: &mut Context<'_>, key: &LeaseKey, request: RequestKey) -> Result<ReleaseOutcome, Refusal> {
    if let Some(slot) = cx.store.held_by_request(key, request) {
        if ownership::may_be_late_reclaim(cx.store, slot) {
            return Ok(ReleaseOutcome::NotHolder);
        }
        handover::end_hold(cx, slot, EndReason::Released, Trigger::Command);
        return Ok(ReleaseOutcome::Released);
    }
    if release_deleted(cx, key, |hold| hold.request == Some(request)) {
        return Ok(ReleaseOutcome::Released);
    }
    if let Some((id, slot)) = cx.store.waiting(request) {
        cancel_waiter(cx, key, slot, id);
        cx.extensions.waiter_withdrew(cx.store, slot);
        handover::reconcile_after_leave(cx, slot);
        return Ok(ReleaseOutcome::Released);
    }
    if cx.store.ended_request(key, request).is_none() {
        cx.store.check_first_release_limit()?;
    }
    Ok(bar_request(cx.store, key, request))
}

/// Removes a waiter whose request is released. The caller must reconcile the lease.
pub(crate) fn cancel_waiter(cx: &mut Context<'_>, key: &LeaseKey, slot: Slot, id: WaiterId) -> Waiter {
    let waiter = queue::dismiss(cx, slot, id);
    cx.notify(waiter.session, id, NoticeKind::Ended(EndReason::Released));
    // A copy of the request that arrives later must not join the queue again.
    cx.store.bar(key, waiter.request, EndReason::Released);
    waiter
}

/// Cancels a request that neither holds nor waits, so that it is not granted if it arrives later.
pub(crate) fn bar_request(store: &mut Store, key: &LeaseKey, request: RequestKey) -> ReleaseOutcome {
    match store.ended_request(key, request).map(|ended| ended.reason) {
        // A retry gets the same response as the first release.
        Some(EndReason::Barred) => ReleaseOutcome::Barred,
        Some(_) => ReleaseOutcome::AlreadyReleased,
        None => {
            let unknown = RequestId { key: request, fingerprint: ANY_FINGERPRINT, numbered: None };
            store.bar(key, unknown, EndReason::Barred);
            ReleaseOutcome::Barred
        }
    }
}
