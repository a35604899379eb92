//! Grants subleases. Skip this file unless you need leases with several holders.
//!
//! Each holder of a shared lease `NAME` holds a **sublease**: an ordinary lease named `NAME:NUMBER`, which only the
//! queue of `NAME` grants. Meanwhile `NAME` itself is held by a **placeholder**, which nobody can renew or release.
//!
//! **Invariant**: between commands, a lease has a placeholder exactly while some of its subleases are held, or it has
//! persistent waiters. So whatever keeps a request from a held lease also keeps it from a shared one.

use super::{context::Context, holds};
use crate::{
    index::{grant::Grant, slots::Slot},
    store::{NewLease, sublease_key},
    types::{Hold, LeaseKey, LeaseView},
};

/// The time for which a free sublease is kept, with its history.
const RETENTION_MS: u64 = 3_600_000;

/// Grants the free sublease with the lowest number.
///
/// If the parent is free, the change `revision` gives it its placeholder, and the sublease takes another change.
/// `previous` is the hold of the parent that the change `revision` has ended, if it has.
pub(crate) fn grant_share(
    cx: &mut Context<'_>,
    parent: Slot,
    grant: Grant,
    mut revision: u64,
    previous: Option<Hold>,
) -> LeaseView {
    if !cx.store.hot(parent).held {
        // The lease goes on counting for the quota of its owner.
        let placeholder = Grant::placeholder(cx.store.cold(parent).owner.clone(), grant.duration_ms);
        holds::begin(cx, parent, placeholder, revision, previous);
        revision = cx.store.next_revision();
    }
    let lease = cx.store.key_of(parent);
    let mut keys = (cx.store.lowest_free_number(parent)..).map(|number| sublease_key(&lease, number));
    // Only a caller that does not check names can have acquired such a lease directly.
    let is_free = |key: &LeaseKey| cx.store.slot(key).is_none_or(|slot| !cx.store.hot(slot).held);
    let key = keys.find(is_free).expect("fewer than 2^32 leases fit in memory");
    grant_sublease(cx, &key, grant, revision)
}

/// Grants the sublease `key` as the change `revision`. It is created if necessary, and reclaimed if it is held.
pub(crate) fn grant_sublease(cx: &mut Context<'_>, key: &LeaseKey, mut grant: Grant, revision: u64) -> LeaseView {
    let slot = match cx.store.slot(key) {
        Some(slot) => slot,
        None => cx.create(key, &NewLease { retention_ms: Some(RETENTION_MS), ..NewLease::default() }, revision),
    };
    let previous = holds::reclaim(cx, slot, &mut grant, revision);
    holds::begin(cx, slot, grant, revision, previous)
}
