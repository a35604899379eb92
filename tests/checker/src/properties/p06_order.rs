//! **P6, order. An operation that was answered before another one was sent has the smaller revision.**
//!
//! This is the half of linearizability that users notice: after a write was acknowledged, everybody sees it, whichever
//! replica they ask. A linearizable read never goes back, and neither does a client that reads one replica with
//! `stale`.
//!
//! A deposed raft leader that still answers reads would break it, and so would a replica that answers from its own
//! state before it has applied the read index.

use std::collections::HashMap;

use crate::{
    findings::{Findings, Property},
    history::{Call, LeaseView, Outcome},
    joined_history::{JoinedHistory, Op, parent},
};

pub(super) const PROPERTY: Property = Property {
    id: "P6.order",
    claim: "An operation that was answered before another one was sent has the smaller revision.",
    check,
};

fn check(history: &JoinedHistory<'_>, findings: &mut Findings) {
    // The sends and answers in the order of time. At one instant sends come first, so that only an answer strictly
    // before a send counts.
    let mut events: Vec<(u64, bool, usize)> = Vec::with_capacity(history.ops.len() * 2);
    for (place, op) in history.ops.iter().enumerate() {
        events.push((op.sent, false, place));
        if op.answered != u64::MAX {
            events.push((op.answered, true, place));
        }
    }
    events.sort_unstable();
    // The largest revision that any answer has shown so far, and the one that was known when each operation was sent.
    let mut known = 0;
    let mut known_at_send = vec![0; history.ops.len()];
    let mut first: HashMap<(&str, &str, &str), u64> = HashMap::new();
    // The last revision that a client's stale reads of one replica showed, and the time at which it sent that read.
    let mut sessions: HashMap<(&str, &str), (u64, u64)> = HashMap::new();
    for (at, is_answer, place) in events {
        let op = &history.ops[place];
        if !is_answer {
            known_at_send[place] = match &op.invoke.call {
                // A repeated request may be answered with the grant that its first attempt got.
                Call::Acquire { lease, holder, request_id, .. } if !request_id.is_empty() => {
                    *first.entry((parent(lease), holder, request_id)).or_insert(known)
                }
                _ => known,
            };
            continue;
        }
        let floor = known_at_send[place];
        if let Some(granted) = granted_by(op) {
            findings.check(granted > floor, at, op.lease().unwrap_or_default(), || {
                format!(
                    "The grant has revision {granted}, although revision {floor} was known before its request was sent ({}).",
                    history.describe(op)
                )
            });
        }
        let revision = op.revision();
        match &op.invoke.call {
            Call::Get { stale: false, .. } | Call::List { stale: false, .. } if revision > 0 => {
                findings.check(revision >= floor, at, op.lease().unwrap_or_default(), || {
                    format!(
                        "A linearizable read showed revision {revision}, although revision {floor} was known before the read was sent ({}).",
                        history.describe(op)
                    )
                });
            }
            Call::Get { stale: true, .. } | Call::List { stale: true, .. } if revision > 0 => {
                if let Some(node) = &op.invoke.node {
                    let last = sessions.entry((&op.invoke.client, node)).or_default();
                    if history.boots.iter().any(|(boot, booted)| *booted == node && (last.1..=at).contains(boot)) {
                        // A restarted replica may have to learn again which entries are committed.
                        *last = (0, 0);
                    }
                    findings.check(revision >= last.0, at, op.lease().unwrap_or_default(), || {
                        format!(
                            "A stale read of {} at replica {node} showed revision {revision}, although an earlier one had shown revision {} ({}).",
                            op.invoke.client,
                            last.0,
                            history.describe(op)
                        )
                    });
                    *last = (last.0.max(revision), op.sent);
                }
            }
            _ => {}
        }
        known = known.max(revision).max(granted_by(op).unwrap_or(0));
    }
}

/// Returns the revision of the grant that this operation made.
const fn granted_by(op: &Op<'_>) -> Option<u64> {
    match op.outcome {
        Some(Outcome::Granted { lease: LeaseView { token, .. }, .. }) => Some(*token),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use crate::{
        history::{Call, Outcome},
        history_builder::{HistoryBuilder, LEASE, state},
    };

    fn grant(request: &str) -> Call {
        Call::Acquire {
            lease: LEASE.into(),
            holder: "a".into(),
            request_id: request.into(),
            duration_ms: 1000,
            wait_ms: None,
            reclaim: false,
        }
    }

    #[test]
    fn grant_with_an_old_revision_is_found() {
        HistoryBuilder::default().granted(0, 10, "a", 5).granted(11, 20, "b", 6).passes("P6.order");
        HistoryBuilder::default().granted(0, 10, "a", 5).granted(9, 20, "b", 4).passes("P6.order");
        HistoryBuilder::default().granted(0, 10, "a", 5).granted(11, 20, "b", 4).fails("P6.order");
        HistoryBuilder::default().got(0, 10, None, 7).granted(11, 20, "b", 7).fails("P6.order");
    }

    #[test]
    fn repeated_request_may_have_the_revision_of_its_first_attempt() {
        let unknown = || Outcome::Unknown { error: String::new() };
        let granted = || Outcome::Granted { lease: state("a", 5), must_renew: true, valid_for_ms: 0, revision: 8 };
        HistoryBuilder::default()
            .op(0, 3, "a", grant("r"), unknown())
            .got(4, 5, None, 7)
            .op(6, 9, "a", grant("r"), granted())
            .passes("P6.order");
        HistoryBuilder::default()
            .op(0, 3, "a", grant("q"), unknown())
            .got(4, 5, None, 7)
            .op(6, 9, "a", grant("r"), granted())
            .fails("P6.order");
    }

    #[test]
    fn read_that_goes_back_is_found_unless_it_is_stale_and_from_another_replica() {
        HistoryBuilder::default().got(0, 10, None, 7).got(11, 12, None, 7).passes("P6.order");
        HistoryBuilder::default().got(0, 10, None, 7).got(11, 12, None, 6).fails("P6.order");
        HistoryBuilder::default().got(0, 10, None, 7).got(10, 12, None, 6).passes("P6.order");
        let stale = |history: &mut HistoryBuilder, at, node: &str, revision| {
            history.op(
                at,
                at + 1,
                "s",
                Call::Get { lease: LEASE.into(), stale: true },
                Outcome::Got { lease: None, revision },
            );
            let place = history.records.len() - 2;
            if let crate::history::HistoryEvent::Invoke(invoke) = &mut history.records[place].event {
                invoke.node = Some(node.into());
            }
        };
        let mut history = HistoryBuilder::default();
        stale(&mut history, 0, "1", 7);
        stale(&mut history, 2, "2", 5);
        history.passes("P6.order");
        let mut restarted = history.clone();
        stale(&mut history, 4, "1", 6);
        history.fails("P6.order");
        restarted.at(3, crate::history::HistoryEvent::Boot { node: "1".into() });
        stale(&mut restarted, 4, "1", 6);
        restarted.passes("P6.order");
    }
}
