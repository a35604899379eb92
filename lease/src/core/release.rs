//! The release and revoke commands. Both grant the lease to its next waiter in the same change, and both can be
//! retried.
//!
//! They name a hold by its token or its request, never by its lease alone. So a delayed copy cannot end a later hold.

use std::sync::Arc;

use super::{context::Context, expiry, handover, holds::Trigger, ownership, queue};
use crate::{
    index::{queue::Waiter, request::RequestId, slots::Slot},
    store::Store,
    types::{
        EndReason, HoldResult, LeaseKey, NoticeKind, Outcome, Refusal, Release, ReleaseBy, ReleaseOutcome, Revoke,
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
        return match cx.store.end_reason(token) {
            Some(EndReason::Released) => ReleaseOutcome::AlreadyReleased,
            _ => ReleaseOutcome::NotHolder,
        };
    };
    if !ownership::may_use(cx.store, slot, cx.principal()) {
        return ReleaseOutcome::NotHolder;
    }
    if !cx.store.hot(slot).held {
        return ReleaseOutcome::AlreadyReleased;
    }
    if let Some(result) = options.result {
        cx.extensions.result_reported(cx.store, slot, result, cx.wall);
    }
    if let Some(successor) = options.successor {
        // If the successor is not waiting, the first waiter is granted the lease as usual.
        queue::name_successor(cx.store, slot, successor);
    }
    handover::end_hold(cx, slot, EndReason::Released, Trigger::Command);
    ReleaseOutcome::Released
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

/// Ends the hold of any principal at once. Its holder learns that at its next renewal, so until then only the fencing
/// token keeps it apart from the next holder.
pub(crate) fn revoke(cx: &mut Context<'_>, revoke: &Revoke) -> Result<Outcome, Refusal> {
    let slot = cx.store.slot_for(&revoke.key, revoke.token).ok_or(Refusal::NotFound)?;
    expiry::expire_if_due(cx, slot);
    ownership::check_not_placeholder(cx.store, slot, revoke.token)?;
    let mut token = revoke.token;
    // A revocation that is sent again ends the hold of the next holder.
    if bug!("bug_stale_revoke") {
        token = cx.store.hot(slot).token;
    }
    if cx.store.slot_of_token(token) == Some(slot) {
        handover::end_hold(cx, slot, EndReason::Revoked, Trigger::Command);
    }
    // A retry gets the same response as the first revocation.
    let outcome = match cx.store.end_reason(revoke.token) {
        Some(EndReason::Revoked) => ReleaseOutcome::Released,
        _ => ReleaseOutcome::NotHolder,
    };
    Ok(Outcome::Released { outcome, lease: Some(cx.store.view(slot)) })
}
