//! **P1. Two holders never act on the same lease at the same time.**
//!
//! This is the promise for which people use a lease: whoever believes that it holds the lease is alone. It rests on
//! clocks, so it holds only while they keep their promise. Outside of it, only fencing tokens protect a resource (P2).
//!
//! A server that grants a lease before the previous holder has given up would break it. So would a client that counts
//! its deadline from the answer instead of the send, or that still acts after its deadline.

use std::collections::BTreeMap;

use crate::{
    findings::{Findings, Property},
    history::{Call, EndReason},
    joined_history::{BeliefInterval, JoinedHistory},
    text,
};

pub(super) const PROPERTY: Property =
    Property { id: "P1", claim: "Two holders never act on the same lease at the same time.", check };

fn check(history: &JoinedHistory<'_>, findings: &mut Findings) {
    if !history.meta.clocks_within_promise {
        findings.note("clocks broke their promise, so only tokens protect");
        return;
    }
    let mut by_lease: BTreeMap<&str, Vec<&BeliefInterval<'_>>> = BTreeMap::new();
    for interval in &history.beliefs {
        by_lease.entry(&interval.belief.lease).or_default().push(interval);
    }
    for (lease, intervals) in by_lease {
        // The intervals are in the order in which they began. Each is compared with the earlier one that lasts longest.
        let mut longest: Option<&BeliefInterval<'_>> = None;
        for later in intervals {
            if let Some(earlier) = longest {
                let overlap =
                    later.from < earlier.to && later.belief.token != earlier.belief.token && later.from < later.to;
                let text = || {
                    format!(
                        "Lease {lease} had two holders for {}: {} acted with token {} until {}, and {} acted with token {} from {} on.",
                        text::milliseconds(earlier.to.min(later.to) - later.from),
                        earlier.belief.holder,
                        earlier.belief.token,
                        history.time(earlier.to),
                        later.belief.holder,
                        later.belief.token,
                        history.time(later.from)
                    )
                };
                findings.check(!overlap || taken_by_force(history, earlier, later), later.from, lease, text);
            } else {
                findings.checked += 1;
            }
            if longest.is_none_or(|earlier| later.to > earlier.to) {
                longest = Some(later);
            }
        }
    }
}

/// Tells whether the later holder got the lease by a reclaim under the same name, or after a delete by force. Both
/// fence the earlier holder without asking it.
fn taken_by_force(history: &JoinedHistory<'_>, earlier: &BeliefInterval<'_>, later: &BeliefInterval<'_>) -> bool {
    // The answer to a revoked holder may arrive after that to the next one.
    let is_late = later.belief.token < earlier.belief.token;
    // A revocation also ends the deadline that a reclaim has inherited.
    let holds = history.holds.get(earlier.belief.lease.as_str()).filter(|it| it.contains_key(&earlier.belief.token));
    let heir = holds
        .and_then(|it| it.range(earlier.belief.token..).find(|(_, hold)| hold.reason != Some(EndReason::Reclaimed)));
    if history.was_revoked(&earlier.belief.lease, heir.map_or(earlier.belief.token, |(token, _)| *token))
        || (is_late && history.was_revoked(&later.belief.lease, later.belief.token))
    {
        return true;
    }
    history.ops.iter().take_while(|op| op.sent <= later.from).any(|op| match &op.invoke.call {
        Call::Acquire { lease, holder, reclaim: true, .. } => {
            *lease == later.belief.lease && *holder == later.belief.holder && *holder == earlier.belief.holder
        }
        Call::Revoke { token, .. } => *token == earlier.belief.token,
        Call::Delete { lease, force: true } => *lease == later.belief.lease && op.answered >= earlier.from,
        _ => false,
    })
}

#[cfg(test)]
mod tests {
    use crate::{
        history::{ChangeKind, EndReason, Meta, Outcome},
        history_builder::{HistoryBuilder, LEASE, ended, state},
    };

    #[test]
    fn overlapping_beliefs_are_found_and_adjacent_ones_are_accepted() {
        let mut history = HistoryBuilder::default();
        history.belief(0, 10, "a", 1).belief(10, 20, "b", 2).passes("P1");
        history.belief(19, 21, "c", 3);
        assert!(history.fails("P1").contains("had two holders for 1 ms"));
    }

    #[test]
    fn overlap_with_an_older_longer_belief_is_found() {
        HistoryBuilder::default().belief(0, 100, "a", 1).belief(5, 6, "a", 1).belief(50, 60, "b", 2).fails("P1");
    }

    #[test]
    fn clocks_outside_the_promise_excuse_two_holders() {
        let mut history = HistoryBuilder::default();
        history
            .meta(Meta { clocks_within_promise: false, ..Meta::default() })
            .belief(0, 10, "a", 1)
            .belief(5, 20, "b", 2);
        assert_eq!((history.find("P1").checked, history.find("P1").violated), (0, 0));
    }

    #[test]
    fn hold_that_was_revoked_before_its_grant_arrived_is_accepted() {
        let ended_by = |reason, believes_from| {
            let mut history = HistoryBuilder::default();
            history
                .watch(0, 1, 0)
                .event(3, 1, ended(ChangeKind::Deleted, 2, "", 1, "a", reason))
                .belief(believes_from, 20, "a", 1)
                .belief(10, 30, "b", 3);
            history
        };
        for believes_from in [5, 15] {
            ended_by(EndReason::Revoked, believes_from).passes("P1");
            ended_by(EndReason::Expired, believes_from).fails("P1");
        }
    }

    #[test]
    fn reclaim_by_the_same_name_is_accepted_and_by_another_name_is_found() {
        use crate::history::Call;
        let reclaim = |holder: &str| Call::Acquire {
            lease: LEASE.into(),
            holder: holder.into(),
            request_id: String::new(),
            duration_ms: 1000,
            wait_ms: None,
            reclaim: true,
        };
        let granted =
            |holder| Outcome::Granted { lease: state(holder, 2), must_renew: false, valid_for_ms: 0, revision: 2 };
        HistoryBuilder::default()
            .belief(0, 10, "a", 1)
            .op(4, 5, "a", reclaim("a"), granted("a"))
            .belief(5, 20, "a", 2)
            .passes("P1");
        HistoryBuilder::default()
            .belief(0, 10, "a", 1)
            .op(4, 5, "b", reclaim("b"), granted("b"))
            .belief(5, 20, "b", 2)
            .fails("P1");
    }
}
