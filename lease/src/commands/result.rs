//! The command that records the result of failed work at once, although its hold is left to expire.

use std::sync::Arc;

use crate::{
    core::{context::Context, expiry, renew},
    types::{HoldResult, LeaseKey, Outcome},
};

pub(super) fn set(cx: &mut Context<'_>, key: &LeaseKey, token: u64, result: &Arc<HoldResult>) -> Outcome {
    if let Some(slot) = cx.store.slot_for(key, token) {
        expiry::expire_if_due(cx, slot);
    }
    let held = cx.store.slot_of_token(token);
    if let Ok(slot) = renew::check_token(cx.store, token, Some(key), held, cx.principal())
        && cx.extensions.result_reported(cx.store, slot, result, cx.wall)
    {
        let revision = cx.store.next_revision();
        cx.record_update(slot, revision);
    }
    Outcome::Done
}
