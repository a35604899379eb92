//! Commands and outcomes for front ends that work with the types of the lease table, as the Kubernetes API does. They
//! see whole leases, with their attachments.

use bytes::Bytes;
use tenure_lease::{
    Attachment, Command, HoldChange, Lease, LeaseKey, LeaseState, LeaseTime, LeaseView, Outcome, UnixMillis,
};
use tenure_proto::{peer::v1 as peer, v1};

use super::{
    entry::{attachment, labels},
    outcome::refusal_from_wire,
    public::labels_to_wire,
};

/// Converts a command to the form in which it is sent to the raft leader. Returns `None` for a kind that such front ends
/// do not send.
#[deny(clippy::wildcard_enum_match_arm)]
pub(crate) fn command_to_wire(command: &Command) -> Option<peer::Command> {
    use peer::command::Kind;
    Some(match command {
        Command::Replace(replace) => Kind::Replace(peer::Replace {
            key: Some(key_to_wire(&replace.key)),
            if_renew_revision: replace.if_renew_revision,
            labels: labels_to_wire(&replace.labels),
            annotations: labels_to_wire(&replace.annotations),
            attachment: replace.attachment.as_deref().map(attachment_to_wire),
            hold: Some(hold_change_to_wire(&replace.hold)),
        })
        .into(),
        Command::Delete(delete) => Kind::Delete(peer::Delete {
            key: Some(key_to_wire(&delete.key)),
            if_revision: delete.if_revision.unwrap_or(0),
            force: delete.force,
            if_renew_revision: delete.if_renew_revision.unwrap_or(0),
        })
        .into(),
        Command::Acquire(_)
        | Command::Renew(_)
        | Command::Release { .. }
        | Command::AcquireRun(_)
        | Command::UpdateJob(_)
        | Command::Abandon(_)
        | Command::Yield(_)
        | Command::Complete(_)
        | Command::Report
        | Command::SetResult { .. }
        | Command::Revoke(_)
        | Command::SetData(_)
        | Command::Put(_)
        | Command::Detach(_)
        | Command::KeepSession { .. }
        | Command::SetLimits { .. }
        | Command::Bootstrap { .. } => return None,
    })
}

/// Reads the outcome of such a command. Returns `None` for an outcome that only a newer raft leader knows.
pub(crate) fn outcome_from_wire(outcome: peer::Outcome) -> Option<Outcome> {
    use peer::outcome::Kind;
    Some(match outcome.kind? {
        Kind::Replaced(lease) => Outcome::Put { lease: whole_lease_from_wire(lease)? },
        Kind::Removed(lease) => Outcome::Deleted { lease: whole_lease_from_wire(lease)? },
        Kind::Refused(refusal) => Outcome::Refused(refusal_from_wire(refusal)?),
        _ => return None,
    })
}

fn key_to_wire(key: &LeaseKey) -> peer::Key {
    peer::Key { namespace: key.namespace.as_ref().to_owned(), name: key.name.as_ref().to_owned() }
}

fn hold_change_to_wire(hold: &HoldChange) -> peer::replace::Hold {
    use peer::replace::{Grant, Hold, Keep, Release, Renewal};
    match hold {
        HoldChange::Keep => Hold::Keep(Keep {}),
        HoldChange::Grant { holder, duration_ms } => {
            Hold::Grant(Grant { holder: holder.as_ref().to_owned(), duration_ms: *duration_ms })
        }
        HoldChange::Renew { duration_ms } => Hold::Renew(Renewal { duration_ms: *duration_ms }),
        HoldChange::Release => Hold::Release(Release {}),
    }
}

/// Converts an attachment without copying its bytes.
fn attachment_to_wire(attachment: &Attachment) -> peer::Attachment {
    peer::Attachment {
        shared: Bytes::from_owner(attachment.shared.clone()),
        own: Bytes::from_owner(attachment.own.clone()),
    }
}

/// Converts a lease and its standing, without its work.
pub(crate) fn whole_lease_to_wire(lease: &LeaseView) -> peer::WholeLease {
    let state = match lease.state {
        LeaseState::Free => v1::lease::State::Free,
        LeaseState::Held => v1::lease::State::Held,
        LeaseState::Expired => v1::lease::State::Expired,
    };
    peer::WholeLease {
        key: Some(peer::Key { namespace: lease.namespace.as_ref().to_owned(), name: lease.name.as_ref().to_owned() }),
        uid: Bytes::copy_from_slice(&lease.uid.to_be_bytes()),
        labels: labels_to_wire(&lease.labels),
        annotations: labels_to_wire(&lease.encoded_annotations()),
        state: state.into(),
        holder: lease.holder.as_deref().or(lease.last_holder.as_deref()).unwrap_or_default().to_owned(),
        holder_data: Bytes::copy_from_slice(&lease.holder_data),
        token: lease.token,
        duration_ms: lease.duration_ms,
        deadline_ms: lease.deadline.map(|deadline| deadline.0),
        unclaimed: lease.unclaimed,
        create_time: lease.create_time.0,
        acquire_time: lease.acquire_time.unwrap_or_default().0,
        renew_time: lease.renew_time.unwrap_or_default().0,
        transitions: lease.transitions,
        retention_ms: lease.retention_ms,
        waiters: lease.waiters,
        revision: lease.revision,
        renew_revision: lease.renew_revision,
        create_revision: lease.create_revision,
        attachment: lease.attachment.as_deref().map(attachment_to_wire),
        work: Bytes::new(),
        attachment_revision: lease.attachment_revision,
    }
}

/// Reads a whole lease. Returns `None` if it has no key, no valid UID or no known state.
pub(crate) fn whole_lease_from_wire(lease: peer::WholeLease) -> Option<LeaseView> {
    let state = match lease.state() {
        v1::lease::State::Unspecified => return None,
        v1::lease::State::Free => LeaseState::Free,
        v1::lease::State::Held => LeaseState::Held,
        v1::lease::State::Expired => LeaseState::Expired,
    };
    let key = lease.key?;
    // A lease that was granted once has a last holder for ever.
    let was_granted = lease.token != 0;
    let holder = was_granted.then(|| lease.holder.into());
    let (holder, last_holder) = if state == LeaseState::Held { (holder, None) } else { (None, holder) };
    Some(LeaseView::from_encoded(Lease {
        namespace: key.namespace.into(),
        name: key.name.into(),
        uid: u128::from_be_bytes(lease.uid[..].try_into().ok()?),
        labels: labels(lease.labels),
        annotations: labels(lease.annotations),
        state,
        holder,
        last_holder,
        holder_data: lease.holder_data[..].into(),
        token: lease.token,
        duration_ms: lease.duration_ms,
        deadline: lease.deadline_ms.map(LeaseTime),
        unclaimed: lease.unclaimed,
        create_time: UnixMillis(lease.create_time),
        acquire_time: was_granted.then_some(UnixMillis(lease.acquire_time)),
        renew_time: was_granted.then_some(UnixMillis(lease.renew_time)),
        transitions: lease.transitions,
        retention_ms: lease.retention_ms,
        waiters: lease.waiters,
        revision: lease.revision,
        renew_revision: lease.renew_revision,
        create_revision: lease.create_revision,
        attachment: lease.attachment.map(attachment),
        attachment_revision: lease.attachment_revision,
    }))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tenure_lease::{Acquire, Delete, Entry, LeaseTable, Limits, RaftLeaderId, Refusal, Replace, SessionId, Terms};

    use super::*;
    use crate::storage::wire::{
        entry::{can_be_logged, decode_entry, encode_entry},
        outcome::outcome_to_wire,
    };

    fn key() -> LeaseKey {
        LeaseKey::trusted("default", "db")
    }

    fn replace(if_renew_revision: u64, hold: HoldChange) -> Command {
        let map = |value: &str| Arc::new([("key".into(), value.into())].into());
        Command::Replace(Box::new(Replace {
            key: key(),
            if_renew_revision,
            labels: map("label"),
            annotations: map("annotation"),
            attachment: Some(Arc::new(Attachment { shared: [1, 2].into(), own: [3].into() })),
            hold,
        }))
    }

    fn grant(holder: &str) -> HoldChange {
        HoldChange::Grant { holder: holder.into(), duration_ms: 5000 }
    }

    /// Sends a command through the log to a table, and returns the outcome before and after its way back.
    fn run(table: &mut LeaseTable, now: u64, command: &Command) -> (Outcome, Option<Outcome>) {
        let sent = command_to_wire(command).expect("a command of a front end");
        assert!(can_be_logged(&sent));
        let proposer = RaftLeaderId::default();
        let bytes = encode_entry(proposer, LeaseTime(now), UnixMillis(now), [&sent].into_iter(), 0);
        let (entry, _) = decode_entry(&bytes).expect("readable");
        assert_eq!(format!("{:?}", entry.commands), format!("[{command:?}]"), "everything is in the log");
        let outcome = table.apply(proposer, entry, false).outcomes.remove(0);
        (outcome.clone(), outcome_from_wire(outcome_to_wire(outcome, LeaseTime(now), &sent)))
    }

    #[test]
    fn front_end_sees_whole_leases_in_all_states() {
        let mut table = LeaseTable::new();
        let bootstrap = Command::Bootstrap { counter_start: 1000, limits: Limits::default() };
        table.apply(RaftLeaderId::default(), Entry { commands: vec![bootstrap], ..Entry::default() }, false);
        let mut now = 10;
        for hold in [
            HoldChange::Keep,
            grant("x"),
            grant("x"),
            HoldChange::Renew { duration_ms: 7000 },
            HoldChange::Release,
            grant("y"),
        ] {
            now += 10;
            let current = table.get(&key()).map_or(0, |lease| lease.renew_revision);
            let (outcome, received) = run(&mut table, now, &replace(current, hold));
            assert!(matches!(outcome, Outcome::Put { .. }), "{outcome:?}");
            assert_eq!(received.as_ref(), Some(&outcome));
        }
        let waiting = Acquire {
            key: key(),
            holder: "z".into(),
            duration_ms: 3000,
            request_id: "r".into(),
            wait_ms: 60_000,
            reclaim: false,
            holder_data: b"data".as_slice().into(),
            session: SessionId(1),
            retention_ms: 0,
            labels: Arc::default(),
            annotations: Arc::default(),
        };
        let commands = vec![Command::Acquire(Box::new((waiting, Terms { priority: 3, ..Terms::default() })))];
        table.apply(RaftLeaderId::default(), Entry { stamp: LeaseTime(now), commands, ..Entry::default() }, false);
        let current = table.get(&key()).expect("the lease exists").renew_revision;
        let (outcome, received) = run(&mut table, now, &replace(current, HoldChange::Release));
        assert!(matches!(&outcome, Outcome::Put { lease } if lease.unclaimed && lease.holder.as_deref() == Some("z")));
        assert_eq!(received, Some(outcome));
        let sent = whole_lease_to_wire(&table.get(&key()).expect("the lease exists"));
        assert_eq!(sent.annotations[":priority"], "3", "peers read the standing from the annotations");

        let (refused, received) = run(&mut table, now, &replace(7, HoldChange::Keep));
        assert!(matches!(refused, Outcome::Refused(Refusal::Changed { .. })));
        assert_eq!(received, Some(refused));
        let if_renew_revision = table.get(&key()).map(|lease| lease.renew_revision);
        let delete = Delete { key: key(), if_revision: None, if_renew_revision, force: true };
        let (deleted, received) = run(&mut table, now, &Command::Delete(Box::new(delete)));
        assert!(matches!(&deleted, Outcome::Deleted { lease } if lease.attachment.is_some()));
        assert_eq!(received, Some(deleted));
    }

    #[test]
    fn other_commands_and_damaged_outcomes_are_none() {
        assert!(command_to_wire(&Command::KeepSession { session: SessionId(1), close: false }).is_none());
        let replaced = |lease| outcome_from_wire(peer::Outcome { kind: Some(peer::outcome::Kind::Replaced(lease)) });
        assert_eq!(replaced(peer::WholeLease::default()), None);
        let free = peer::WholeLease { key: Some(key_to_wire(&key())), state: 1, ..Default::default() };
        assert_eq!(replaced(free.clone()), None, "the UID is missing");
        assert!(replaced(peer::WholeLease { uid: vec![0; 16].into(), ..free }).is_some());
    }
}
