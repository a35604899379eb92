//! The delete command. With `force`, it revokes the hold and denies all waiters. A hold that is revoked
//! already needs no `force`. The deadline of the hold outlives the lease, as `core/quarantine.rs` describes.

use super::put;
use crate::{
    core::{
        context::Context,
        expiry, handover,
        holds::{self, Trigger},
        ownership, quarantine, queue,
    },
    index::slots::HoldKind,
    types::{Delete, EndReason, EventKind, NoticeKind, Outcome, Refusal, WaiterId},
};

pub(super) fn delete(cx: &mut Context<'_>, delete: &Delete) -> Result<Outcome, Refusal> {
    let slot = cx.store.slot(&delete.key).ok_or(Refusal::NotFound)?;
    expiry::expire_if_due(cx, slot);
    put::check_revision(cx.store, slot, delete.if_revision)?;
    let hot = *cx.store.hot(slot);
    if delete.if_renew_revision.is_some_and(|expected| expected != hot.renew_revision) {
        return Err(Refusal::Changed { current: hot.renew_revision });
    }
    let is_given_up = hot.kind == HoldKind::Revoked && cx.store.waiters(slot).next().is_none();
    if !delete.force && !cx.store.is_idle(slot) && !is_given_up {
        return Err(Refusal::InUse { until: hot.held.then(|| hot.shown_deadline(cx.store.clock)) });
    }
    ownership::check_not_placeholder(cx.store, slot, hot.token)?;
    if !delete.force {
        cx.extensions.jobs.preserve_pause(cx.store, slot, cx.wall)?;
    }

    let lease = cx.store.view(slot);
    let parent = cx.store.queue_of(slot);
    // Only a caller that does not check names can delete a sublease.
    let mut waits = hot.held && parent == slot && ownership::protects_work(cx.store, slot);
    // The lease is created again and granted, while its holder has not heard of the deletion.
    if bug!("bug_delete_forgets_deadline") {
        waits = false;
    }
    if waits {
        quarantine::remember_deleted(cx.store, slot)?;
    }
    let revision = cx.store.next_revision();
    cx.store.stop_retention(slot);
    let mut ended = None;
    if hot.held {
        ended = Some(holds::close(cx, slot, EndReason::Revoked, Trigger::Command, revision));
    }
    let waiters: Vec<WaiterId> = cx.store.waiters(slot).map(|(id, _)| id).collect();
    for id in waiters {
        let waiter = queue::take(cx, slot, id);
        cx.notify(waiter.session, id, NoticeKind::Denied(lease.clone()));
    }
    cx.remove_lease(slot);
    cx.record(EventKind::Deleted, lease.clone(), ended);
    if parent != slot {
        handover::reconcile(cx, parent);
    }
    Ok(Outcome::Deleted { lease })
}
