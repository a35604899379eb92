//! The command that replaces the data of a hold, and keeps its token and its deadline.

use crate::{
    core::{context::Context, expiry, renew},
    types::{Outcome, Refusal, SetData, Usage},
};

pub(super) fn set(cx: &mut Context<'_>, set: &SetData) -> Result<Outcome, Refusal> {
    if let Some(slot) = cx.store.slot_for(&set.key, set.token) {
        expiry::expire_if_due(cx, slot);
    }
    let held = cx.store.slot_of_token(set.token);
    let slot = match renew::check_token(cx.store, set.token, Some(&set.key), held, cx.principal()) {
        Ok(slot) => slot,
        Err(reason) => return Ok(Outcome::Ended { token: set.token, reason }),
    };
    let cold = cx.store.cold(slot);
    let mut is_outdated = set.sequence != 0 && set.sequence < cold.data_sequence;
    // An attempt that its client has given up replaces data that was acknowledged since.
    if bug!("bug_late_data") {
        is_outdated = false;
    }
    if is_outdated {
        return Ok(Outcome::Done);
    }
    let sequence = if cx.store.rules.orders_holder_data { set.sequence.max(cold.data_sequence) } else { 0 };
    if cold.holder_data == set.holder_data {
        cx.store.slots.cold_mut(slot).data_sequence = sequence;
        return Ok(Outcome::Done);
    }
    let growth = set.holder_data.len().saturating_sub(cold.holder_data.len()) as u64;
    cx.store.check_quotas(&set.key, Usage { bytes: growth, ..Usage::default() }, &cx.sender)?;

    cx.store.remove_usage(slot);
    let cold = cx.store.slots.cold_mut(slot);
    cold.holder_data = set.holder_data.clone();
    cold.data_sequence = sequence;
    cx.store.add_usage(slot);
    let revision = cx.store.next_revision();
    cx.record_update(slot, revision);
    Ok(Outcome::Done)
}
