//! Responds to an acquire request that the table has seen before.
//!
//! A client that gets no response sends the same request again, perhaps through another replica. The retry must never
//! be granted a second hold. It gets the current state of the first attempt: held, waiting or ended.

use super::{context::Context, handover, queue};
use crate::{
    index::{
        queue::{Presence, Waiter},
        request::RequestId,
        slots::{Claim, Slot},
    },
    store::Store,
    types::{Acquire, LeaseKey, NoticeKind, Outcome, Refusal, SessionId, WaiterId, digest::ANY_FINGERPRINT},
};

/// Returns the outcome of a retry, or `None` if the request is new. A known id with other parameters is rejected.
pub(crate) fn respond(cx: &mut Context<'_>, acquire: &Acquire, request: RequestId) -> Result<Option<Outcome>, Refusal> {
    let mut held = cx.store.held_by_request(&acquire.key, request.key);
    // A retry after a lost response takes a second permit, and orphans the first (apache/curator#835).
    if bug!("bug_sublease_granted_twice") {
        held = held.filter(|slot| cx.store.as_sublease(*slot).is_none());
    }
    if let Some(slot) = held {
        check_same_parameters(cx.store.cold(slot).request, request)?;
        move_claim(cx.store, slot, acquire.session);
        // The client cannot know how old the grant is, so it must renew before it relies on it.
        return Ok(Some(Outcome::Granted { lease: cx.store.view(slot), must_renew: true }));
    }
    if let Some((id, slot)) = cx.store.waiting(request.key) {
        let waiter = cx.store.waiter(slot, id).expect("a request that waits has a waiter");
        check_same_parameters(waiter.request, request)?;
        return Ok(Some(reconnect_waiter(cx, acquire, slot, id)));
    }
    // Only live requests are remembered, so a late retry counts as a new request (Redis-Raft; Jepsen's lost responses).
    if bug!("bug_granted_twice") {
        return Ok(None);
    }
    respond_if_ended(cx.store, &acquire.key, request)
}

/// Returns the outcome of a request that has ended, or `None` if the table remembers no such request.
pub(crate) fn respond_if_ended(store: &Store, key: &LeaseKey, request: RequestId) -> Result<Option<Outcome>, Refusal> {
    let Some(ended) = store.ended_request(key, request.key) else { return Ok(None) };
    // If the release came first, the table has never seen the parameters.
    if ended.fingerprint != ANY_FINGERPRINT && ended.fingerprint != request.fingerprint {
        return Err(Refusal::RequestMismatch);
    }
    Ok(Some(Outcome::Ended { token: ended.token, reason: ended.reason }))
}

pub(crate) const fn check_same_parameters(known: RequestId, retry: RequestId) -> Result<(), Refusal> {
    if known.fingerprint == retry.fingerprint { Ok(()) } else { Err(Refusal::RequestMismatch) }
}

/// Responds to a waiter whose client has reconnected. It keeps its position.
fn reconnect_waiter(cx: &mut Context<'_>, acquire: &Acquire, slot: Slot, id: WaiterId) -> Outcome {
    let waiter = cx.store.waiter(slot, id).expect("a request that waits has a waiter");
    let old_session = waiter.session;
    let request = waiter.request.key;
    let has_moved = old_session != acquire.session;

    // The lease may have become free while the waiter was detached.
    if !waiter.options.is_persistent() && queue::is_next(cx.store, slot, &waiter.options, id) {
        let revision = cx.store.next_revision();
        let lease = handover::grant_to_waiter(cx, slot, id, revision, None);
        if has_moved {
            cx.notify(old_session, id, NoticeKind::Moved);
            let held = cx.store.held_by_request(&acquire.key, request).unwrap_or(slot);
            move_claim(cx.store, held, acquire.session);
        }
        handover::reconcile(cx, slot);
        return Outcome::Granted { lease, must_renew: true };
    }

    // A retry asks for the rest of its waiting time, of which none may be left.
    if acquire.wait_ms == 0 {
        queue::dismiss(cx, slot, id);
        cx.notify(old_session, id, NoticeKind::Moved);
        handover::reconcile_after_leave(cx, slot);
        return Outcome::Denied { lease: cx.store.view(slot) };
    }

    let waiter = queue::take(cx, slot, id);
    if has_moved {
        cx.notify(old_session, id, NoticeKind::Moved);
    }
    let until = cx.store.clock.after(acquire.wait_ms);
    queue::insert(cx, slot, id, Waiter { session: acquire.session, until, presence: Presence::Attached, ..waiter });
    respond_queued(cx, slot, id)
}

/// Reconciles a lease that a waiter has just joined or rejoined, and returns the outcome for that waiter.
pub(crate) fn respond_queued(cx: &mut Context<'_>, slot: Slot, id: WaiterId) -> Outcome {
    let position = u32::try_from(cx.store.position(slot, id)).unwrap_or(u32::MAX);
    handover::reconcile(cx, slot);
    Outcome::Queued { position, waiter: id, lease: cx.store.view(slot) }
}

/// Ties an unclaimed grant to the session through which its client came back, so that the end of the old stream cannot
/// end the hold under `Rules::detach_ends_unclaimed_hold`.
fn move_claim(store: &mut Store, slot: Slot, session: SessionId) {
    if let Some(claim) = store.cold(slot).extra().claim
        && claim.session != session
    {
        store.slots.cold_mut(slot).change_extra(|extra| extra.claim = Some(Claim { session, ..claim }));
    }
}
