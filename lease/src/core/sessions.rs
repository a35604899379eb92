//! Tracks which waiters a grant could reach.
//!
//! A waiter's client has a stream to one replica. That replica keeps one **session** alive for all its waiters, with a
//! single command. A waiter is **attached** while its session is alive and its stream is open. Any other waiter keeps
//! its queue position for a while but is skipped, so that a lease does not go to a client that is gone.

use std::collections::BTreeSet;

use super::{context::Context, handover, holds::Trigger, queue};
use crate::{
    index::{
        queue::Presence,
        slots::{Claim, Slot},
    },
    types::{Detach, EndReason, SessionId, WaiterId},
};

/// Keeps a session alive. If it had lapsed, its waiters are attached again, and are granted the leases that are free.
pub(crate) fn keep_alive(cx: &mut Context<'_>, session: SessionId) {
    let had_lapsed = cx.store.refresh_session(session);
    if !had_lapsed {
        return;
    }
    let waiters = cx.store.waiters_of_session(session);
    for &(id, slot) in &waiters {
        if let Some(Presence::Lapsed(_)) = presence(cx, slot, id) {
            queue::set_presence(cx, slot, id, Presence::Attached);
        }
    }
    // All waiters are attached before the first grant, so that the first in each queue is granted.
    reconcile_all(cx, &waiters);
}

/// Ends a session that was not kept alive. Its waiters are skipped until it comes back. Returns their number.
pub(crate) fn lapse(cx: &mut Context<'_>, session: SessionId) -> usize {
    let waiters = cx.store.waiters_of_session(session);
    cx.store.end_session(session);
    for &(id, slot) in &waiters {
        if presence(cx, slot, id) == Some(Presence::Attached) {
            queue::set_presence(cx, slot, id, Presence::Lapsed(cx.store.clock));
        }
    }
    reconcile_all(cx, &waiters);
    waiters.len()
}

/// Closes the session of a replica that shuts down, and with it the streams of all its waiters.
pub(crate) fn close(cx: &mut Context<'_>, session: SessionId) {
    let waiters = cx.store.waiters_of_session(session);
    cx.store.end_session(session);
    for &(id, slot) in &waiters {
        mark_detached(cx, slot, id);
    }
    reconcile_all(cx, &waiters);
}

/// Applies the report of a replica that the stream of one waiter has ended.
pub(crate) fn detach(cx: &mut Context<'_>, detach: &Detach) {
    let Some(slot) = cx.store.slot(&detach.key) else { return };
    // A former Raft leader expires a hold, even if it was renewed since (etcd#15247, #12528). The server sends that as
    // a detach from a session that no replica has.
    #[cfg(tenure_bugs)]
    if bug!("bug_expiry_without_term")
        && detach.session == SessionId(u64::MAX)
        && cx.store.hot(slot).held
        && cx.store.hot(slot).token == detach.waiter.0
    {
        super::expiry::expire(cx, slot);
    }
    // If the waiter has another session by now, its client has reconnected, and this report is about the old stream.
    if cx.store.waiter(slot, detach.waiter).is_some_and(|waiter| waiter.session == detach.session) {
        mark_detached(cx, slot, detach.waiter);
        handover::reconcile_after_leave(cx, slot);
        return;
    }

    // The waiter may have been granted the lease meanwhile. It keeps it, because its client may have reconnected and
    // received the grant. Old cluster versions end the hold instead.
    let mut ends_hold = cx.store.rules.detach_ends_unclaimed_hold;
    // The end of an old stream ends the hold on which its client relies since it came back.
    if bug!("bug_detach_ends_hold") {
        ends_hold = true;
    }
    let claim = Claim { waiter: detach.waiter, session: detach.session };
    if ends_hold && cx.store.cold(slot).extra().claim == Some(claim) {
        handover::end_hold(cx, slot, EndReason::Unclaimed, Trigger::Command);
    }
}

/// Marks a waiter whose stream has ended. A session that comes back does not attach it again.
fn mark_detached(cx: &mut Context<'_>, slot: Slot, id: WaiterId) {
    let since = match presence(cx, slot, id) {
        Some(Presence::Attached) => cx.store.clock,
        // The time for which the waiter keeps its position counts from the lapse of the session.
        Some(Presence::Lapsed(since)) => since,
        Some(Presence::Detached(_)) | None => return,
    };
    queue::set_presence(cx, slot, id, Presence::Detached(since));
}

fn presence(cx: &Context<'_>, slot: Slot, id: WaiterId) -> Option<Presence> {
    Some(cx.store.waiter(slot, id)?.presence)
}

/// Reconciles the leases of these waiters, each once. The order is that of the waiters, because the order of slots
/// differs between replicas.
fn reconcile_all(cx: &mut Context<'_>, waiters: &[(WaiterId, Slot)]) {
    let mut done = BTreeSet::new();
    for &(_, slot) in waiters {
        let is_new = done.insert(slot);
        if is_new {
            handover::reconcile(cx, slot);
        }
    }
}
