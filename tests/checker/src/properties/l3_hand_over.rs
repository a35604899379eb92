//! **L3. When a hold ends and somebody waits, the next waiter gets the lease within its bound.**
//!
//! The queue of the server exists so that a hand-over takes milliseconds and not a polling interval.
//!
//! A raft leader that wakes waiters only with the next expiry would break it, and so would a replica that keeps a grant
//! to itself. A fault shortly before the end is an excuse, because the waiters of a silent replica are skipped.

use crate::{
    findings::{Findings, Property},
    history::{Call, Outcome},
    joined_history::{JoinedHistory, parent},
    text,
};

pub(super) const PROPERTY: Property =
    Property { id: "L3", claim: "When a hold ends, the next waiter gets the lease within its bound.", check };

/// The time after a fault during which the waiters of its replica may still be skipped.
const SKIPPED_AFTER_FAULT: u64 = 3_000_000_000;

fn check(history: &JoinedHistory<'_>, findings: &mut Findings) {
    let Some(bound) = history.meta.bounds.hand_over.map(|ms| ms.saturating_mul(1_000_000)) else {
        findings.note("not demanded");
        return;
    };
    for op in &history.ops {
        let (Call::Acquire { lease, .. }, Some(updates)) = (&op.invoke.call, history.queue_updates.get(&op.invoke.op))
        else {
            continue;
        };
        let Some(queued) = updates.iter().find(|(_, has_position)| *has_position).map(|(at, _)| *at) else { continue };
        if !matches!(op.outcome, Some(Outcome::Granted { .. } | Outcome::Denied { .. } | Outcome::Ended { .. })) {
            continue;
        }
        // The end of one sublease need not make room for a waiter. P16 checks those.
        let lease = parent(lease);
        let Some(holds) = history.holds.get(lease) else { continue };
        for hold in holds.values() {
            // The hold ended while this request waited, so this waiter or another one must be next.
            let ended_while_waiting = |ended: &u64| *ended > queued && ended.saturating_add(bound) < op.answered;
            let Some(ended) = hold.ended_before.filter(ended_while_waiting) else { continue };
            let limit = ended.saturating_add(bound);
            if history.faults_in(ended.saturating_sub(SKIPPED_AFTER_FAULT), limit).next().is_some()
                || updates.iter().any(|(_, has_position)| !has_position)
            {
                continue;
            }
            let next = holds
                .values()
                .filter_map(|next| next.granted_before)
                .find(|granted| *granted >= ended && *granted <= limit);
            let is_held = holds.values().any(|other| {
                other.granted_before.is_some_and(|granted| granted <= ended)
                    && other.ended_before.is_none_or(|other| other > ended)
            });
            findings.check(next.is_some() || is_held, ended, lease, || {
                format!(
                    "{}'s hold of {lease} was over by {}. {} had waited since {}, but nobody got the lease within {}.",
                    hold.holder,
                    history.time(ended),
                    op.invoke.client,
                    history.time(queued),
                    text::milliseconds(bound)
                )
            });
        }
        findings.checked += 1;
    }
}

#[cfg(test)]
mod tests {
    use crate::{
        history::{Bounds, Call, HistoryEvent, Invoke, Outcome, ReleaseOutcome, Return},
        history_builder::{HistoryBuilder, LEASE, state},
    };

    #[test]
    fn waiter_that_is_not_granted_in_time_is_found() {
        let waits = |to| {
            let mut history = HistoryBuilder::default();
            history.bounds(Bounds { hand_over: Some(50), ..Bounds::default() }).granted(0, 5, "a", 1);
            let call = Call::Acquire {
                lease: LEASE.into(),
                holder: "b".into(),
                request_id: "r".into(),
                duration_ms: 1000,
                wait_ms: Some(9000),
                reclaim: false,
            };
            history
                .at(6, HistoryEvent::Invoke(Invoke { op: 77, client: "b".into(), node: None, call }))
                .at(8, HistoryEvent::Queued { op: 77, position: 1 });
            history.released(10, 20, 1, ReleaseOutcome::Released);
            history.at(
                to,
                HistoryEvent::Return(Return {
                    op: 77,
                    outcome: Outcome::Granted { lease: state("b", 2), must_renew: true, valid_for_ms: 0, revision: 2 },
                }),
            );
            history
        };
        waits(70).passes("L3");
        waits(71).fails("L3");
    }
}
