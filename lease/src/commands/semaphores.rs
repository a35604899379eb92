//! The acquire command for a permit or a read lock, which is granted as a sublease.

use crate::{
    core::{
        acquire::{self, NewRequest},
        context::Context,
        handover, queue, subleases,
    },
    index::usage::holder_bytes,
    store::sublease_key,
    types::{Outcome, Refusal, SHARED_HOLDER, Share, Usage},
};

/// Grants, queues or denies a new request for a share of a lease.
pub(super) fn acquire_share(cx: &mut Context<'_>, request: &NewRequest<'_>, share: Share) -> Result<Outcome, Refusal> {
    let key = &request.acquire.key;
    let Some(slot) = cx.store.slot(key) else {
        check_sublease(cx, request, share, 0, request.usage_of_new_lease(SHARED_HOLDER, &[]))?;
        let revision = cx.store.next_revision();
        let slot = acquire::create_lease(cx, request.acquire, revision);
        let lease = subleases::grant_share(cx, slot, request.grant(), revision, None);
        return Ok(Outcome::Granted { lease, must_renew: false });
    };

    let lowest_free = cx.store.lowest_free_number(slot) as usize;
    if queue::is_next(cx.store, slot, &request.options, queue::NEWCOMER) {
        check_sublease(cx, request, share, lowest_free, Usage::default())?;
        let revision = cx.store.next_revision();
        let lease = subleases::grant_share(cx, slot, request.grant(), revision, None);
        handover::reconcile(cx, slot);
        return Ok(Outcome::Granted { lease, must_renew: false });
    }

    if request.acquire.wait_ms == 0 {
        return Ok(Outcome::Denied { lease: cx.store.view(slot) });
    }
    // A grant from the queue is not checked again. So this assumes that every waiter ahead takes a number.
    check_sublease(cx, request, share, lowest_free + cx.store.queue_len(slot), Usage::default())?;
    cx.store.check_new_waiter(key, &cx.sender)?;
    Ok(acquire::enqueue(cx, slot, request))
}

/// Checks the sublease with this number against the limits and the quotas. `new` is what the request adds besides.
fn check_sublease(
    cx: &Context<'_>,
    request: &NewRequest<'_>,
    share: Share,
    number: usize,
    mut new: Usage,
) -> Result<(), Refusal> {
    let key = &request.acquire.key;
    // A limit of 0 allows any number.
    let highest = share.limit.wrapping_sub(1);
    let sublease = sublease_key(key, u32::try_from(number).unwrap_or(u32::MAX).min(highest));
    if new.leases == 0
        && let Some(slot) = cx.store.slot(&sublease)
    {
        return cx.store.check_grant(slot, &request.grant(), &cx.sender);
    }
    new.leases += 1;
    new.bytes += sublease.name.len() as u64 + holder_bytes(&request.acquire.holder, &request.acquire.holder_data);
    cx.store.check_new_leases(key, new, &cx.sender)
}
