//! The yield command, by which any client asks a holder to stop. `core/yields.rs` has the rule.

use crate::{
    core::{context::Context, expiry, handover, ownership, queue, yields},
    types::{Outcome, Refusal, ReleaseOutcome, Yield},
};

pub(super) fn ask_to_yield(cx: &mut Context<'_>, request: &Yield) -> Result<Outcome, Refusal> {
    let slot = cx.store.slot_for(&request.key, request.token).ok_or(Refusal::NotFound)?;
    expiry::expire_if_due(cx, slot);
    ownership::check_not_placeholder(cx.store, slot, request.token)?;
    if cx.store.slot_of_token(request.token) != Some(slot) {
        return Ok(Outcome::Released { outcome: ReleaseOutcome::NotHolder, lease: Some(cx.store.view(slot)) });
    }
    if let Some(successor) = &request.successor {
        let is_waiting = queue::name_successor(cx.store, slot, successor);
        if !is_waiting {
            return Ok(Outcome::NoSuchWaiter { lease: cx.store.view(slot) });
        }
    }
    yields::ask(cx, slot, request.drain_ms);
    handover::reconcile(cx, cx.store.queue_of(slot));
    Ok(Outcome::Yielding { lease: cx.store.view(slot) })
}
