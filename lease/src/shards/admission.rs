//! Decides whether a request fits the group that it names, and whether the shards of a new worker fit the quotas.

use std::sync::Arc;

use super::state::is_group;
use crate::{
    index::{grant::Grant, request::RequestOptions, reservations::Payer, slots::Slot, usage::holder_bytes},
    store::Store,
    types::{LeaseKey, QUARANTINE_HOLDER, QUARANTINE_PRINCIPAL, Refusal, Sender, Terms, Usage},
};

/// The most bytes that a number adds to the name of a shard, with its colon.
const NUMBER_BYTES: u64 = 7;

/// Returns the placeholder of a new group. It counts for the principal of the first worker, and shows its duration.
pub(crate) fn placeholder(principal: Option<Arc<str>>, duration_ms: u32, worker: &RequestOptions) -> Grant {
    let terms = Terms { shards: worker.terms.shards, ..Terms::NONE };
    Grant { options: RequestOptions { terms, ..RequestOptions::NONE }, ..Grant::placeholder(principal, duration_ms) }
}

/// Returns the number of shards that requests must name while a lease is in use; 0 if they must name none. A quarantine
/// does not tell what the lease was used for.
pub(crate) fn count_in_use(store: &Store, slot: Slot) -> Option<u32> {
    if store.hot(slot).held && store.cold(slot).holder.as_deref() != Some(QUARANTINE_HOLDER) {
        return Some(if is_group(store, slot) { store.options(slot).terms.shards } else { 0 });
    }
    let (_, first) = store.waiters(slot).next()?;
    Some(first.options.terms.shards)
}

/// Returns the number of shards with which a lease is in use, if a request names another number.
pub(crate) fn conflicting_count(store: &Store, slot: Slot, request: &RequestOptions) -> Option<u32> {
    let in_use = match count_in_use(store, slot) {
        Some(in_use) => in_use,
        None if is_false_quarantine(store, slot) => 0,
        None => return None,
    };
    (in_use != request.terms.shards).then_some(in_use)
}

/// Tells whether a client holds a lease under the name of the quarantine. It then holds it as anybody does.
fn is_false_quarantine(store: &Store, slot: Slot) -> bool {
    store.rules.quarantine_needs_principal
        && store.hot(slot).held
        && store.cold(slot).owner.as_deref() != Some(QUARANTINE_PRINCIPAL)
}

/// Checks the shards of a new worker against the limits and the quotas. `new_lease` is the usage of the group's own
/// lease.
///
/// Any worker may come to hold all shards, so each needs room for a copy of its data in each. The first also needs room
/// for the leases.
pub(crate) fn check_quotas(
    store: &Store,
    key: &LeaseKey,
    worker: &Grant,
    new_lease: Usage,
    sender: &Sender,
) -> Result<(), Refusal> {
    let slot = store.slot(key);
    let count = u64::from(worker.options.terms.shards);
    let data = count * worker.holder_data.len() as u64;
    let new_data = |payer| data.saturating_sub(store.counted_shard_data(payer, key));
    let own_data = worker.principal.clone().map_or(data, |principal| new_data(Payer::Principal(principal)));
    let namespace_data = new_data(Payer::Namespace(key.namespace.clone()));
    if slot.is_some_and(|slot| count_in_use(store, slot).is_some()) {
        let only = |bytes| Usage { bytes, ..Usage::default() };
        return store.check_each_quota(key, only(own_data), only(namespace_data), sender);
    }

    let shard_bytes = key.name.len() as u64 + NUMBER_BYTES + holder_bytes(&worker.holder, &[]);
    let lease_bytes = if slot.is_none() { new_lease.bytes } else { 0 };
    let growth = |owner: Option<&Arc<str>>, data: u64| {
        let has_lease = slot.is_some_and(|slot| owner.is_none() || store.cold(slot).owner.as_ref() == owner);
        let existing = u64::from(has_lease) + store.existing_subleases(key, owner, worker.options.terms.shards);
        let leases = (1 + count).saturating_sub(existing);
        Usage { leases, bytes: data + leases.min(count) * shard_bytes + lease_bytes, waiters: 0 }
    };
    let for_namespace = growth(None, namespace_data);
    store.check_namespace_limit(key, for_namespace.leases)?;
    store.check_each_quota(key, growth(worker.principal.as_ref(), own_data), for_namespace, sender)
}
