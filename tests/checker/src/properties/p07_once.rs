//! **P7. A request is granted at most once, however often it is sent, and to whichever replica.**
//!
//! A client that got no answer repeats its request with the same request id. Without this promise the repeat could get
//! a second grant. Nobody would know of the first one, and it would block the lease until it expires.
//!
//! A replica that remembers request ids only in its own memory would break it, and so would a raft leader that forgets
//! them at a failover. A numbered request may be answered as too old to tell, but then it holds nothing from there on.
//!
//! The promise ends five minutes after the hold. `lapsed_requests` makes a new request of a later repeat.
//!
//! The request of a worker may have many grants. P19 demands that it has one place.

use std::collections::{HashMap, HashSet};

use crate::{
    findings::{Findings, Property},
    history::{Call, ChangeKind, EndReason, Outcome},
    joined_history::{JoinedHistory, parent},
};

pub(super) const PROPERTY: Property = Property {
    id: "P7",
    claim: "A repeated request is answered with the one grant that it got, never with a second one.",
    check,
};

fn check(history: &JoinedHistory<'_>, findings: &mut Findings) {
    forgotten_requests_hold_nothing(history, findings);
    let mut tokens: HashMap<(&str, &str, &str), u64> = HashMap::new();
    let mut requests: HashMap<(&str, &str), Requests<'_>> = HashMap::new();
    for op in &history.ops {
        let Call::Acquire { lease, holder, request_id, .. } = &op.invoke.call else { continue };
        // A request is for the lease, whichever sublease it is granted.
        let lease = parent(lease);
        if history.sharing.is_worker(lease, holder) {
            continue;
        }
        let requests = requests.entry((lease, holder)).or_default();
        if request_id.is_empty() {
            requests.without_id += 1;
        } else {
            requests.ids.insert(request_id);
        }
        let token = match op.outcome {
            Some(Outcome::Granted { lease, .. }) => lease.token,
            Some(Outcome::Ended { token, .. }) if *token > 0 => *token,
            _ => continue,
        };
        if !request_id.is_empty() {
            let known = *tokens.entry((lease, holder, request_id)).or_insert(token);
            findings.check(known == token, op.answered, lease, || {
                format!(
                    "The request {request_id} of {holder} for {lease} was granted twice, with the tokens {known} and {token} ({}).",
                    history.describe(op)
                )
            });
        }
    }
    // A holder name that this history knows belongs to a recorded client. So all its grants come from these requests.
    let mut granted: HashMap<(&str, &str), (u64, u64)> = HashMap::new();
    let grants = history.witness.changes.iter().filter(|(_, committed)| committed.change.kind == ChangeKind::Acquired);
    for (at, committed) in grants {
        let count = granted.entry((parent(&committed.change.lease), &committed.change.holder)).or_default();
        *count = (count.0 + 1, *at);
    }
    for ((lease, holder), (count, at)) in granted {
        let Some(requests) = requests.get(&(lease, holder)) else { continue };
        let requests = requests.ids.len() as u64 + requests.without_id;
        findings.check(count <= requests, at, lease, || {
            format!(
                "{holder} made {requests} requests for {lease} and was granted it {count} times, the last time by {}.",
                history.time(at)
            )
        });
    }
}

/// Checks that no request is granted after it was answered as too old to tell. Its client has gone on with another id.
fn forgotten_requests_hold_nothing(history: &JoinedHistory<'_>, findings: &mut Findings) {
    let mut forgotten: HashMap<(&str, &str, &str), u64> = HashMap::new();
    for op in &history.ops {
        let Call::Acquire { lease, holder, request_id, .. } = &op.invoke.call else { continue };
        let request = (parent(lease), holder.as_str(), request_id.as_str());
        if forgotten.get(&request).is_some_and(|answered| *answered < op.sent) {
            findings.check(!matches!(op.outcome, Some(Outcome::Granted { .. })), op.answered, lease, || {
                format!(
                    "The request {request_id} was answered as too old, and then granted ({}).",
                    history.describe(op)
                )
            });
        }
        if matches!(op.outcome, Some(Outcome::Ended { token: 0, reason: EndReason::UnknownToken })) {
            forgotten.entry(request).or_insert(op.answered);
        }
    }
}

/// The requests of one holder for one lease.
#[derive(Default)]
struct Requests<'h> {
    /// The different request ids.
    ids: HashSet<&'h str>,
    /// The number of requests without an id, which are never repeated.
    without_id: u64,
}

#[cfg(test)]
mod tests {
    use crate::{
        history::{Call, ChangeKind, EndReason, HistoryEvent, Outcome},
        history_builder::{HistoryBuilder, LEASE, change, ended, state, worker},
    };

    fn call(id: &str) -> Call {
        Call::Acquire {
            lease: LEASE.into(),
            holder: "a".into(),
            request_id: id.into(),
            duration_ms: 1000,
            wait_ms: None,
            reclaim: false,
        }
    }

    fn request(history: &mut HistoryBuilder, at: u64, id: &str, outcome: Outcome) {
        history.op(at, at + 1, "a", call(id), outcome);
    }

    fn granted(token: u64) -> Outcome {
        Outcome::Granted { lease: state("a", token), must_renew: true, valid_for_ms: 0, revision: token }
    }

    #[test]
    fn two_tokens_for_one_request_are_found() {
        let mut history = HistoryBuilder::default();
        request(&mut history, 0, "r", granted(1));
        request(&mut history, 2, "r", granted(1));
        request(&mut history, 4, "r", Outcome::Ended { token: 1, reason: EndReason::Expired });
        history.passes("P7");
        request(&mut history, 6, "s", granted(2));
        history.passes("P7");
        request(&mut history, 8, "r", granted(3));
        history.fails("P7");
    }

    #[test]
    fn request_may_be_granted_anew_five_minutes_after_its_hold_and_not_before() {
        let granted_anew_at = |at: u64| {
            let mut history = HistoryBuilder::default();
            request(&mut history, 0, "r", granted(1));
            history.renewed(100_000, 100_001, 1, 1_000);
            request(&mut history, at, "r", granted(2));
            history.committed(1, change(ChangeKind::Acquired, 1, "a", 1));
            history.committed(at + 1, change(ChangeKind::Acquired, 2, "a", 2));
            history
        };
        granted_anew_at(390_000).fails("P7");
        let mut history = granted_anew_at(401_000);
        history.passes("P7");
        // The new grant has the whole promise.
        request(&mut history, 410_000, "r", granted(3));
        history.fails("P7");
    }

    #[test]
    fn five_minutes_begin_when_a_long_hold_expires() {
        for (at, violations) in [(850_000, 1), (901_000, 0)] {
            let mut history = HistoryBuilder::default();
            request(&mut history, 0, "r", granted(1));
            history.renewed(2, 3, 1, 600_000);
            history.committed(600_002, ended(ChangeKind::Expired, 2, "", 1, "a", EndReason::Expired));
            request(&mut history, at, "r", granted(3));
            assert_eq!(history.find("P7").violated, violations, "at {at} ms");
        }
    }

    #[test]
    fn repeat_that_is_queued_within_the_five_minutes_is_not_granted_after_them() {
        let mut history = HistoryBuilder::default();
        request(&mut history, 0, "r", granted(1));
        history.op(1_000, 400_000, "a", call("r"), granted(2));
        history.at(1_001, HistoryEvent::Queued { op: 2, position: 1 }).fails("P7");
    }

    #[test]
    fn lapsed_request_may_be_remembered_or_be_granted_without_an_answer() {
        let mut history = HistoryBuilder::default();
        request(&mut history, 0, "r", granted(1));
        request(&mut history, 300_000, "r", Outcome::Unknown { error: String::new() });
        request(&mut history, 300_100, "r", Outcome::Ended { token: 1, reason: EndReason::Expired });
        request(&mut history, 300_200, "r", Outcome::Ended { token: 0, reason: EndReason::UnknownToken });
        request(&mut history, 310_000, "r", Outcome::Unknown { error: String::new() });
        history.committed(310_001, change(ChangeKind::Acquired, 2, "a", 2));
        request(&mut history, 320_000, "r", granted(2));
        history.committed(1, change(ChangeKind::Acquired, 1, "a", 1)).passes("P7");
    }

    #[test]
    fn grant_of_a_request_that_was_answered_as_too_old_is_found() {
        let mut history = HistoryBuilder::default();
        request(&mut history, 0, "r", granted(1));
        request(&mut history, 2, "r", Outcome::Ended { token: 0, reason: EndReason::UnknownToken });
        history.passes("P7");
        request(&mut history, 4, "r", granted(1));
        history.fails("P7");
    }

    #[test]
    fn only_the_request_of_a_worker_may_have_many_grants() {
        let mut history = HistoryBuilder::default();
        request(&mut history, 0, "r", Outcome::Ended { token: 0, reason: EndReason::Released });
        history.placeholder(1).sublease(2, 0, "a").sublease(3, 1, "a").fails("P7");
        assert_eq!(history.terms("a", worker(2)).find("P7").violated, 0);
    }

    #[test]
    fn second_grant_without_an_answer_is_found_in_the_witness() {
        let mut history = HistoryBuilder::default();
        request(&mut history, 0, "r", Outcome::Unknown { error: String::new() });
        request(&mut history, 2, "r", granted(3));
        history.committed(1, change(ChangeKind::Acquired, 3, "a", 3)).passes("P7");
        history
            .committed(0, change(ChangeKind::Acquired, 1, "a", 1))
            .committed(0, ended(ChangeKind::Released, 2, "", 1, "a", EndReason::Released))
            .fails("P7");
    }
}
