//! Changes in a cluster that has not finished its upgrade, and so still applies the rules of cluster version 11.
//!
//! By those rules, a revocation and a forced deletion free a lease while its holder may still work. So no such command
//! is sent, unless the caller knows that the holder is dead.

use tenure_lease::{LeaseTable, is_identity};
use tenure_proto::peer::v1::{self as peer, Command, command::Kind};

use super::validate;
use crate::{replica::write::SubmitError, storage::wire::format::WITH_WAITING};

/// Tells whether [`adapt`] reads the table for this command, so that the table must be up to date.
pub(super) const fn takes_away(command: &Command) -> bool {
    matches!(
        command.kind,
        Some(Kind::Revoke(peer::Revoke { waits: true, .. }) | Kind::Delete(peer::Delete { force: true, .. }))
    )
}

/// Turns a command into one that is safe under version 11, or rejects it.
pub(super) fn adapt(command: &mut Command, table: &LeaseTable) -> Result<(), SubmitError> {
    command.request_id.clear();
    let lease_of = |key: &Option<peer::Key>| table.get(&validate::trusted(key.clone().unwrap_or_default()));
    let protects_work = |lease: &tenure_lease::Lease| {
        lease.holder.as_ref().is_some_and(|holder| !is_identity(&lease.namespace, &lease.name, &lease.labels, holder))
    };
    match &mut command.kind {
        Some(Kind::Revoke(revoke)) if revoke.waits => {
            revoke.waits = false;
            if lease_of(&revoke.key).is_none_or(|lease| protects_work(&lease)) {
                // A yield without a drain time rejects renewals too, and leaves the hold.
                let (key, token) = (revoke.key.take(), revoke.token);
                command.kind =
                    Some(Kind::Yield(peer::Yield { key, token, drain_ms: Some(0), successor: String::new() }));
            }
        }
        Some(Kind::Report(report)) => report.result = None,
        Some(Kind::Delete(delete)) if delete.force => match lease_of(&delete.key) {
            Some(lease) if protects_work(&lease) => {
                let obstacle = "the cluster's upgrade is not finished: revoke the lease and delete it when it is free, \
                                or run `tenure cluster upgrade --finish`";
                return Err(SubmitError::TooNew { needed: WITH_WAITING, obstacle: obstacle.to_owned() });
            }
            // The deletion must not hit a hold that begins after this look.
            Some(lease) if delete.if_revision == 0 => delete.if_revision = lease.revision,
            Some(_) => {}
            None => delete.force = false,
        },
        _ => {}
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use tenure_lease::{LeaseTime, RaftLeaderId, UnixMillis};

    use super::*;
    use crate::storage::wire::{
        entry::{decode_entry, encode_entry},
        nature::Nature,
    };

    fn key(namespace: &str) -> Option<peer::Key> {
        Some(peer::Key { namespace: namespace.into(), name: "a".into() })
    }

    fn apply(table: &mut LeaseTable, command: &Command) {
        let bytes = encode_entry(RaftLeaderId::default(), LeaseTime(0), UnixMillis(0), [command].into_iter(), 0);
        table.apply(RaftLeaderId::default(), decode_entry(&bytes).unwrap().0, false);
    }

    /// Returns a table of version 11 in which `a` holds the lease `a` of a namespace, and the token.
    fn held_in(namespace: &str) -> (LeaseTable, u64) {
        let mut table = LeaseTable::new();
        table.use_version(11);
        let bootstrap = peer::Bootstrap { counter_start: 1, leases_per_namespace: 9, waiters_per_lease: 9 };
        let acquire =
            peer::Acquire { key: key(namespace), holder: "a".into(), duration_ms: 1_000, ..Default::default() };
        apply(&mut table, &Kind::Bootstrap(bootstrap).into());
        apply(&mut table, &Kind::Acquire(acquire).into());
        let token = table.revision();
        (table, token)
    }

    #[test]
    fn revocation_and_deletion_free_only_an_identity_and_need_no_newer_format() {
        for (namespace, is_freed) in [("default", false), ("nodes", true)] {
            for deletes in [false, true] {
                let (mut table, token) = held_in(namespace);
                let kind = if deletes {
                    Kind::Delete(peer::Delete { key: key(namespace), force: true, ..Default::default() })
                } else {
                    Kind::Revoke(peer::Revoke { key: key(namespace), token, waits: true })
                };
                let mut command = Command { request_id: "id".into(), ..kind.into() };
                let adapted = adapt(&mut command, &table);
                assert_eq!(adapted.is_err(), deletes && !is_freed);
                if adapted.is_ok() {
                    assert_eq!(Nature::of(&command).format, 11);
                    apply(&mut table, &command);
                    assert_eq!(table.yield_at(token), (!is_freed).then_some(LeaseTime(0)));
                }
                assert_eq!(table.key_of_token(token).is_none(), is_freed, "{namespace} {deletes}");
            }
        }
    }
}
