//! **P2. The tokens of a lease grow forever, and a resource that checks them never accepts an old one.**
//!
//! A token protects a resource from a holder that does not know yet that it lost the lease, for example because its
//! machine was suspended. This works only if every grant has a larger token than all grants before it. Unlike P1, this
//! promise does not depend on clocks.
//!
//! A counter that restarts with the cluster, with a backup or with a lease that was deleted and created anew would
//! break it. So would a raft leader that hands out a token again because it lost the entry that used it.

use std::collections::{BTreeMap, HashMap};

use crate::{
    findings::{Findings, Property},
    history::{Call, ChangeKind, Outcome},
    joined_history::{JoinedHistory, parent},
    text,
};

pub(super) const PROPERTY: Property =
    Property { id: "P2", claim: "Tokens grow forever, and no resource accepts a token after a larger one.", check };

fn check(history: &JoinedHistory<'_>, findings: &mut Findings) {
    in_commit_order(history, findings);
    in_real_time(history, findings);
    one_owner(history, findings);
    at_resources(history, findings);
}

/// Checks that each committed grant has a larger token than the grants of the same lease before it.
fn in_commit_order(history: &JoinedHistory<'_>, findings: &mut Findings) {
    // The largest token ever granted, and the token that the lease shows now. A lease that was created anew shows none
    // until it is granted.
    let mut tokens: HashMap<&str, (u64, u64)> = HashMap::new();
    for (at, committed) in &history.witness.changes {
        let change = &committed.change;
        let (largest, shown) = tokens.entry(&change.lease).or_default();
        match change.kind {
            ChangeKind::Acquired => findings.check(change.token > *largest, *at, &change.lease, || {
                format!(
                    "{} was granted to {} with token {}, although token {largest} had been granted before.",
                    change.lease, change.holder, change.token
                )
            }),
            ChangeKind::Created => {}
            _ => findings.check(change.token >= *shown, *at, &change.lease, || {
                format!("The token of {} went back from {shown}: {}.", change.lease, text::change(change))
            }),
        }
        *shown = change.token;
        *largest = (*largest).max(change.token);
    }
}

/// Checks that a grant has the larger token if it was requested after another grant was answered.
fn in_real_time(history: &JoinedHistory<'_>, findings: &mut Findings) {
    // A repeated request counts from its first send. Requests are known by lease, holder and request id. A lease and
    // its subleases count as one.
    let mut first: HashMap<(&str, &str, &str), u64> = HashMap::new();
    let mut grants: BTreeMap<&str, Vec<(u64, u64, u64)>> = BTreeMap::new();
    for op in &history.ops {
        let Call::Acquire { lease, holder, request_id, .. } = &op.invoke.call else { continue };
        let lease = parent(lease);
        let requested =
            if request_id.is_empty() { op.sent } else { *first.entry((lease, holder, request_id)).or_insert(op.sent) };
        if let Some(Outcome::Granted { lease: view, .. }) = op.outcome {
            grants.entry(lease).or_default().push((view.token, requested, op.answered));
        }
    }
    for (lease, mut grants) in grants {
        // In the order of tokens, each grant must be answered after every smaller token was requested.
        grants.sort_unstable();
        let mut latest = (0, 0);
        for (token, requested, answered) in grants {
            findings.check(answered >= latest.0 || token == latest.1, answered, lease, || {
                format!(
                    "Token {token} of {lease} was granted by {}, but the smaller token {} was requested only after that, at {}.",
                    history.time(answered),
                    latest.1,
                    history.time(latest.0)
                )
            });
            latest = latest.max((requested, token));
        }
    }
}

/// Checks that a token belongs to one holder of one lease: one counter numbers everything.
fn one_owner(history: &JoinedHistory<'_>, findings: &mut Findings) {
    let mut owners: HashMap<u64, (&str, &str)> = HashMap::new();
    for op in &history.ops {
        if let (Call::Acquire { lease, holder, .. }, Some(Outcome::Granted { lease: view, .. })) =
            (&op.invoke.call, op.outcome)
        {
            let owner = *owners.entry(view.token).or_insert((lease, holder));
            findings.check(owner == (lease.as_str(), holder.as_str()), op.answered, lease, || {
                format!(
                    "Token {} was granted twice: to {} for {}, and by {} to {holder} for {lease}.",
                    view.token,
                    owner.1,
                    owner.0,
                    history.time(op.answered)
                )
            });
        }
    }
}

/// Checks that no resource accepted a token that is smaller than one that it had accepted before.
fn at_resources(history: &JoinedHistory<'_>, findings: &mut Findings) {
    let mut largest: HashMap<&str, u64> = HashMap::new();
    for (at, write) in &history.fenced_writes {
        let before = largest.entry(&write.resource).or_default();
        findings.check(!write.accepted || write.token >= *before, *at, "", || {
            format!(
                "At {} the resource {} accepted a write of {} with token {}, although it had accepted the larger token {before}.",
                history.time(*at),
                write.resource,
                write.client,
                write.token
            )
        });
        if write.accepted {
            *before = (*before).max(write.token);
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::{
        history::{ChangeKind, EndReason, FencedWrite, HistoryEvent},
        history_builder::{HistoryBuilder, change, ended},
    };

    fn write(token: u64, accepted: bool) -> HistoryEvent {
        HistoryEvent::FencedWrite(FencedWrite { resource: "disk".into(), client: "c".into(), token, accepted })
    }

    #[test]
    fn smaller_or_repeated_token_is_found() {
        HistoryBuilder::default().granted(0, 10, "a", 5).granted(5, 20, "b", 6).granted(21, 30, "c", 7).passes("P2");
        // Both requests were under way at the same time, so either may have been granted first.
        HistoryBuilder::default().granted(0, 10, "a", 6).granted(5, 20, "b", 5).passes("P2");
        HistoryBuilder::default().granted(0, 10, "a", 6).granted(11, 20, "b", 5).fails("P2");
        HistoryBuilder::default().granted(0, 10, "a", 5).granted(11, 20, "b", 5).fails("P2");
    }

    #[test]
    fn smaller_token_after_a_delete_is_found_in_the_witness() {
        let history = |token| {
            let mut history = HistoryBuilder::default();
            history
                .committed(0, change(ChangeKind::Acquired, 7, "a", 7))
                .committed(1, ended(ChangeKind::Deleted, 8, "", 7, "a", EndReason::Revoked))
                .committed(2, change(ChangeKind::Acquired, 9, "a", token));
            history
        };
        history(9).passes("P2");
        history(6).fails("P2");
    }

    #[test]
    fn lease_that_was_created_anew_shows_no_token_until_it_is_granted() {
        let history = |token| {
            let mut history = HistoryBuilder::default();
            history
                .committed(0, change(ChangeKind::Acquired, 7, "a", 7))
                .committed(1, ended(ChangeKind::Deleted, 8, "", 7, "a", EndReason::Revoked))
                .committed(2, change(ChangeKind::Created, 9, "", 0))
                .committed(3, change(ChangeKind::Acquired, 10, "a", token));
            history
        };
        history(10).committed(4, ended(ChangeKind::Released, 11, "", 10, "a", EndReason::Released)).passes("P2");
        history(10).committed(4, change(ChangeKind::Deleted, 11, "", 0)).fails("P2");
        history(6).fails("P2");
        let mut never_granted = HistoryBuilder::default();
        never_granted
            .committed(0, change(ChangeKind::Acquired, 7, "a", 7))
            .committed(1, ended(ChangeKind::Deleted, 8, "", 7, "a", EndReason::Revoked))
            .committed(2, change(ChangeKind::Created, 9, "", 0))
            .committed(3, change(ChangeKind::Deleted, 10, "", 0))
            .passes("P2");
    }

    #[test]
    fn old_token_is_found_if_a_resource_accepts_it() {
        HistoryBuilder::default()
            .at(0, write(5, true))
            .at(1, write(6, true))
            .at(2, write(5, false))
            .at(3, write(6, true))
            .passes("P2");
        HistoryBuilder::default().at(0, write(5, true)).at(1, write(6, true)).at(2, write(5, true)).fails("P2");
    }
}
