//! The acquire command of a new worker, which joins the queue of its group and stays there.

use crate::{
    core::{
        acquire::{self, NewRequest},
        context::Context,
        holds, queue, sessions,
    },
    index::slots::Slot,
    shards,
    types::{EndReason, LeaseKey, NoticeKind, Outcome, Refusal, SHARED_HOLDER, WaiterId},
};

pub(super) fn join(cx: &mut Context<'_>, request: &NewRequest<'_>) -> Result<Outcome, Refusal> {
    let acquire = request.acquire;
    let existing = cx.store.slot(&acquire.key);
    let owner = (request.principal.clone(), acquire.holder.clone());
    let predecessor = existing.and_then(|slot| cx.extensions.shards.worker_of(slot, &owner));
    if predecessor.is_none() {
        cx.store.check_new_waiter(&acquire.key, &cx.sender)?;
    }
    let new_lease = request.usage_of_new_lease(SHARED_HOLDER, &[]);
    shards::check_quotas(cx.store, &acquire.key, &request.grant(), new_lease, &cx.sender)?;

    // A session that returns reconciles its leases, so this must not come between the placeholder and its worker.
    sessions::keep_alive(cx, acquire.session);
    if let Some((slot, predecessor)) = existing.zip(predecessor) {
        replace_worker(cx, &acquire.key, slot, predecessor);
    }
    let slot = match existing {
        Some(slot) if cx.store.hot(slot).held => slot,
        _ => {
            let revision = cx.store.next_revision();
            let slot = existing.unwrap_or_else(|| acquire::create_lease(cx, acquire, revision));
            let placeholder = shards::placeholder(request.principal.clone(), acquire.duration_ms, &request.options);
            holds::begin(cx, slot, placeholder, revision, None);
            slot
        }
    };
    cx.extensions.shards.worker_joining(cx.store, slot);
    Ok(acquire::enqueue(cx, slot, request))
}

/// Removes a worker whose holder name has joined again. Its request is barred, so that two processes with one name do
/// not replace each other in turns.
fn replace_worker(cx: &mut Context<'_>, key: &LeaseKey, slot: Slot, id: WaiterId) {
    let worker = queue::dismiss(cx, slot, id);
    cx.notify(worker.session, id, NoticeKind::Ended(EndReason::Reclaimed));
    cx.store.bar(key, worker.request, EndReason::Reclaimed);
}
