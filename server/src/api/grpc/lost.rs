//! Answers renewals of holds that have ended or never existed. They change nothing, so they are answered as reads are
//! and stay out of the log: a client that sends them without end costs others neither a place in an entry nor an fsync.

use std::time::Duration;

use tenure_lease::{EndReason, LeaseKey, LeaseTable, Lost};
use tenure_proto::{peer::v1 as peer, v1};

use super::{ReplicaParts, call::of_lease, change::HOLD_OF_ANOTHER};
use crate::{
    api::access::{Permissions, Verb},
    storage::wire::public::lost_to_wire,
};

/// The time that a renewal waits for this replica to catch up with the raft leader, before it is sent there like any
/// other. A token can be new to a replica that is behind, and its holder must not lose time to that.
const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(200);

/// The number of tokens of a message that are looked up first. Only if one of them is lost are all looked up, because a
/// message may have thousands and most messages have no lost token.
const SAMPLES: usize = 16;

/// Removes the lost items from a renewal. Returns the result for each of them with its index in the message, in
/// ascending order.
///
/// A hold is lost, too, when its holder may no longer acquire the lease.
pub(super) async fn take_lost(
    parts: &ReplicaParts,
    permissions: &Permissions,
    renew: &mut peer::Renew,
) -> Vec<(usize, v1::Lost)> {
    let principal = permissions.principal().map(|principal| &principal.name);
    let mut lost = if permissions.are_limited() { forbidden(parts, permissions, renew) } else { Vec::new() };
    let is_decided =
        |index: usize, lost: &[(usize, v1::Lost)]| lost.binary_search_by_key(&index, |lost| lost.0).is_ok();
    let suspect = |table: &LeaseTable| {
        let mut samples = renew.tokens.iter().enumerate().step_by(renew.tokens.len() / SAMPLES + 1);
        samples.any(|(index, token)| !is_decided(index, &lost) && table.lost(*token, None, principal).is_some())
    };
    // While an entry is being applied, the renewal is treated as if nothing were lost, because it must not wait for the
    // table.
    let suspicious = parts.applied_state.table.try_read().is_some_and(|table| suspect(&table));
    // The box keeps the future of every other renewal small.
    if suspicious && Box::pin(parts.reads.barrier(CATCH_UP_TIMEOUT)).await.is_ok() {
        let table = parts.applied_state.table.read();
        let undecided = renew.tokens.iter().enumerate().filter(|(index, _)| !is_decided(*index, &lost));
        let found = undecided.filter_map(|(index, token)| {
            let key = renew.keys.get(index).filter(|key| !key.name.is_empty());
            let key = key.map(|key| LeaseKey::trusted(key.namespace.as_str(), key.name.as_str()));
            table.lost(*token, key.as_ref(), principal).map(|lost| (index, lost_to_wire(lost)))
        });
        let found: Vec<_> = found.collect();
        drop(table);
        if permissions.are_audited() {
            record_holds_of_others(parts, permissions, found.iter().map(|(_, lost)| lost));
        }
        lost.extend(found);
        lost.sort_unstable_by_key(|(index, _)| *index);
    }
    remove_lost(&mut renew.tokens, &lost);
    remove_lost(&mut renew.durations_ms, &lost);
    remove_lost(&mut renew.keys, &lost);
    lost
}

/// Records the refusals among lost items: those whose token lives, and belongs to another user.
pub(super) fn record_holds_of_others<'a>(
    parts: &ReplicaParts,
    permissions: &Permissions,
    lost: impl IntoIterator<Item = &'a v1::Lost>,
) {
    for lost in lost.into_iter().filter(|lost| lost.reason() == v1::hold::EndReason::UnknownToken) {
        let key = parts.applied_state.table.read().key_of_token(lost.token);
        if let Some(key) = key {
            permissions.record_refusal(&of_lease(Verb::Acquire, &key.namespace, &key.name), HOLD_OF_ANOTHER);
        }
    }
}

/// Returns the items that the caller may not renew, because it may not acquire the lease that they name or hold. The
/// holder of such a lease is not shown. An entry that is being applied is waited for here: nobody renews without a right
/// because the replica is busy.
fn forbidden(parts: &ReplicaParts, permissions: &Permissions, renew: &peer::Renew) -> Vec<(usize, v1::Lost)> {
    let may_acquire = |namespace: &str, name: &str| {
        let need = of_lease(Verb::Acquire, namespace, name);
        let is_allowed = permissions.allow(&need);
        if !is_allowed && permissions.are_audited() {
            permissions.record_refusal(&need, &permissions.explain(&need).unwrap_or_else(|missing| missing));
        }
        is_allowed
    };
    let table = parts.applied_state.table.read();
    let reason = |index: usize, token: u64| {
        let named = renew.keys.get(index).filter(|key| !key.name.is_empty());
        if named.is_some_and(|key| !may_acquire(&key.namespace, &key.name)) {
            return Some(EndReason::UnknownToken);
        }
        let key = table.key_of_token(token).filter(|key| !may_acquire(&key.namespace, &key.name))?;
        let is_own = table.lost(token, Some(&key), permissions.principal().map(|principal| &principal.name)).is_none();
        Some(if is_own { EndReason::Revoked } else { EndReason::UnknownToken })
    };
    let lost = |(index, token): (usize, &u64)| {
        Some((index, lost_to_wire(Lost { reason: reason(index, *token)?, holder: None, token: *token })))
    };
    renew.tokens.iter().enumerate().filter_map(lost).collect()
}

/// Removes the lost items from one of the columns, which may be empty.
fn remove_lost<T>(column: &mut Vec<T>, lost: &[(usize, v1::Lost)]) {
    let (mut index, mut lost) = (0, lost.iter().map(|(index, _)| *index).peekable());
    column.retain(|_| {
        index += 1;
        lost.next_if_eq(&(index - 1)).is_none()
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_items_are_removed_from_each_column() {
        let lost = [0, 2, 3].map(|index| (index, v1::Lost::default()));
        let mut column = vec!['a', 'b', 'c', 'd', 'e'];
        remove_lost(&mut column, &lost);
        assert_eq!(column, ['b', 'e']);
        let mut empty: Vec<char> = Vec::new();
        remove_lost(&mut empty, &lost);
        assert!(empty.is_empty());
    }
}
