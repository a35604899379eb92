//! **P10. Waiters get a lease in the order in which they were queued, and no waiter gets it after its wait was over.**
//!
//! A fair queue lets people reason about how long they wait. A client that was told that its wait is over has gone on
//! to something else, so a later grant would block the lease until it expires.
//!
//! A raft leader that rebuilds the queue in another order after a failover would break it, and so would an attempt that
//! arrives late and queues a request again after it was denied. Faults are an excuse for a changed order: a waiter
//! whose replica was silent for too long is skipped. A higher priority and a successor go first by right.
//! Workers keep their places after a grant, so P19 judges them.

use std::collections::{BTreeMap, HashMap, HashSet};

use crate::{
    findings::{Findings, Property},
    history::{Call, ChangeKind, EndReason, Outcome},
    joined_history::{JoinedHistory, Op, parent},
};

pub(super) const PROPERTY: Property = Property {
    id: "P10",
    claim: "Waiters get a lease in the order of the queue, and no waiter gets it after its wait was over.",
    check,
};

/// The time after a fault during which the waiters of its replica may still be skipped: two seconds until the session
/// of the replica lapses, and one until that is known.
const SKIPPED_AFTER_FAULT: u64 = 3_000_000_000;

struct Waiter<'a, 'h> {
    op: &'a Op<'h>,
    /// The time at which the client was first told its position; `u64::MAX` if it never was.
    queued: u64,
    /// The granted token; `u64::MAX` if the lease was not granted.
    token: u64,
}

fn check(history: &JoinedHistory<'_>, findings: &mut Findings) {
    in_order(history, findings);
    none_after_its_wait(history, findings);
}

/// Checks that no waiter was overtaken by one that was sent after the first had been told its position.
fn in_order(history: &JoinedHistory<'_>, findings: &mut Findings) {
    let mut by_lease: BTreeMap<&str, Vec<Waiter<'_, '_>>> = BTreeMap::new();
    let mut requests = HashSet::new();
    for op in &history.ops {
        let Call::Acquire { lease, holder, request_id, reclaim: false, .. } = &op.invoke.call else { continue };
        let lease = parent(lease);
        // A repeated request is answered with the grant of its first attempt, whoever waits now.
        let is_repeat = !request_id.is_empty() && !requests.insert((lease, holder, request_id));
        if is_repeat || history.sharing.is_worker(lease, holder) {
            continue;
        }
        let token = if let Some(Outcome::Granted { lease, .. }) = op.outcome { lease.token } else { u64::MAX };
        let updates = history.queue_updates.get(&op.invoke.op).map_or(&[][..], Vec::as_slice);
        let queued = updates.iter().find(|(_, has_position)| *has_position).map_or(u64::MAX, |(at, _)| *at);
        by_lease.entry(lease).or_default().push(Waiter { op, queued, token });
    }
    for (lease, mut waiters) in by_lease {
        // From the last grant back to the first: `first` is the waiter with a later grant that was queued earliest.
        waiters.sort_by_key(|waiter| waiter.token);
        let mut first: Option<&Waiter<'_, '_>> = None;
        for granted in waiters.iter().rev() {
            if granted.token == u64::MAX {
                // Without an answer nobody knows until when the request really waited.
                if granted.queued != u64::MAX && granted.op.answered != u64::MAX {
                    overtaken_in_vain(history, findings, lease, granted, &waiters);
                }
                continue;
            }
            if let Some(earlier) = first.filter(|earlier| earlier.queued < granted.op.sent) {
                let excused = is_excused(history, earlier, granted.op.answered) || outranks(history, granted, earlier);
                findings.check(excused, granted.op.answered, lease, || overtook(history, lease, earlier, granted));
            } else if granted.queued != u64::MAX {
                findings.checked += 1;
            }
            if granted.queued != u64::MAX
                && !lost_its_stream(history, granted)
                && first.is_none_or(|first| granted.queued < first.queued)
            {
                first = Some(granted);
            }
        }
    }
}

/// Checks a waiter that never got the lease: nobody who came later may have got it meanwhile.
fn overtaken_in_vain(
    history: &JoinedHistory<'_>,
    findings: &mut Findings,
    lease: &str,
    waited: &Waiter<'_, '_>,
    all: &[Waiter<'_, '_>],
) {
    let released = matches!(waited.op.outcome, Some(Outcome::Ended { .. }));
    let later = |granted: &&Waiter<'_, '_>| {
        granted.token != u64::MAX
            && granted.op.sent > waited.queued
            && granted.op.answered < waited.op.answered
            && !outranks(history, granted, waited)
    };
    if let Some(granted) = all.iter().filter(later).find(|granted| !was_over(history, lease, waited, granted.token)) {
        let excused = released || is_excused(history, waited, granted.op.answered);
        findings.check(excused, granted.op.answered, lease, || overtook(history, lease, waited, granted));
    } else {
        findings.checked += 1;
    }
}

/// Tells whether the wait may have been over when this token was granted, although the answer that says so came later.
/// A delete ends the waits of all waiters, and the lease clock ends each wait in its time.
fn was_over(history: &JoinedHistory<'_>, lease: &str, waited: &Waiter<'_, '_>, token: u64) -> bool {
    let Call::Acquire { wait_ms: Some(wait), .. } = waited.op.invoke.call else { return false };
    let changes = &history.witness.changes;
    let deleted = changes.iter().any(|(at, committed)| {
        let change = &committed.change;
        change.kind == ChangeKind::Deleted && change.lease == lease && *at >= waited.op.sent && change.revision < token
    });
    // The wait cannot have begun before the request was sent.
    let sent =
        changes.iter().filter(|(at, _)| *at <= waited.op.sent).filter_map(|(_, committed)| committed.clock_ms).max();
    let granted = changes
        .iter()
        .find(|(_, committed)| committed.change.revision == token)
        .and_then(|(_, committed)| committed.clock_ms);
    deleted || sent.zip(granted).is_some_and(|(sent, granted)| granted >= sent.saturating_add(wait))
}

fn overtook(history: &JoinedHistory<'_>, lease: &str, earlier: &Waiter<'_, '_>, granted: &Waiter<'_, '_>) -> String {
    format!(
        "{} was told its position in the queue of {lease} at {}, but {}, whose request was sent only at {}, got the lease first. The overtaken request is {}. The granted one is {}.",
        earlier.op.invoke.client,
        history.time(earlier.queued),
        granted.op.invoke.client,
        history.time(granted.op.sent),
        history.describe(earlier.op),
        history.describe(granted.op)
    )
}

/// Tells whether a request goes before one that came earlier: it has a higher priority, or was named as the successor.
fn outranks(history: &JoinedHistory<'_>, later: &Waiter<'_, '_>, earlier: &Waiter<'_, '_>) -> bool {
    let (Call::Acquire { lease, holder, .. }, Call::Acquire { holder: other, .. }) =
        (&later.op.invoke.call, &earlier.op.invoke.call)
    else {
        return false;
    };
    let sharing = &history.sharing;
    sharing.terms(lease, holder).priority > sharing.terms(lease, other).priority
        || sharing.was_named(lease, holder, later.op.answered)
}

fn lost_its_stream(history: &JoinedHistory<'_>, waiter: &Waiter<'_, '_>) -> bool {
    let updates = history.queue_updates.get(&waiter.op.invoke.op);
    updates.is_some_and(|updates| updates.iter().any(|(_, has_position)| !has_position))
}

/// Tells whether a waiter may have been skipped: it lost its stream, or a fault may have ended its replica's session.
fn is_excused(history: &JoinedHistory<'_>, waiter: &Waiter<'_, '_>, until: u64) -> bool {
    lost_its_stream(history, waiter)
        || history.faults_in(waiter.queued.saturating_sub(SKIPPED_AFTER_FAULT), until).next().is_some()
}

/// Checks that each holder was granted the lease at most once for each request that was not denied.
fn none_after_its_wait(history: &JoinedHistory<'_>, findings: &mut Findings) {
    // The request ids that may have been granted, the number of such requests without an id, and the number of denials.
    let mut requests: HashMap<(&str, &str), (HashSet<&str>, u64, u64)> = HashMap::new();
    for op in &history.ops {
        let Call::Acquire { lease, holder, request_id, .. } = &op.invoke.call else { continue };
        let (ids, without_id, denied) = requests.entry((parent(lease), holder)).or_default();
        let was_denied = matches!(
            op.outcome,
            Some(
                Outcome::Denied { .. }
                    | Outcome::Refused { .. }
                    | Outcome::Ended { token: 0, reason: EndReason::Barred | EndReason::Detached, .. }
            )
        );
        match (was_denied, request_id.is_empty()) {
            (true, _) => *denied += 1,
            (false, true) => *without_id += 1,
            (false, false) => {
                ids.insert(request_id);
            }
        }
    }
    let mut granted: HashMap<(&str, &str), (u64, u64)> = HashMap::new();
    let grants = history.witness.changes.iter().filter(|(_, committed)| committed.change.kind == ChangeKind::Acquired);
    for (at, committed) in grants {
        let count = granted.entry((parent(&committed.change.lease), &committed.change.holder)).or_default();
        *count = (count.0 + 1, *at);
    }
    for ((lease, holder), (ids, without_id, denied)) in requests {
        if denied == 0 || history.sharing.is_worker(lease, holder) {
            continue;
        }
        let possible = ids.len() as u64 + without_id;
        let (count, at) = granted.get(&(lease, holder)).copied().unwrap_or_default();
        findings.check(count <= possible, at, lease, || {
            format!(
                "{holder} was granted {lease} {count} times, the last time by {}. But only {possible} of its requests may have been granted, because {denied} were denied.",
                history.time(at)
            )
        });
    }
}

#[cfg(test)]
mod tests {
    use crate::{
        history::{Call, ChangeKind, EndReason, HistoryEvent, Invoke, Outcome, Return, Terms},
        history_builder::{HistoryBuilder, LEASE, change, ended, state, worker},
    };

    fn wait(history: &mut HistoryBuilder, op: u64, from: u64, queued: u64, to: u64, holder: &str, outcome: Outcome) {
        let call = Call::Acquire {
            lease: LEASE.into(),
            holder: holder.into(),
            request_id: holder.into(),
            duration_ms: 1000,
            wait_ms: Some(9000),
            reclaim: false,
        };
        history.at(from, HistoryEvent::Invoke(Invoke { op, client: holder.into(), node: None, call }));
        history
            .at(queued, HistoryEvent::Queued { op, position: 1 })
            .at(to, HistoryEvent::Return(Return { op, outcome }));
    }

    fn granted(holder: &str, token: u64) -> Outcome {
        Outcome::Granted { lease: state(holder, token), must_renew: true, valid_for_ms: 0, revision: token }
    }

    fn denied() -> Outcome {
        Outcome::Denied { lease: state("x", 1), revision: 9 }
    }

    #[test]
    fn waiter_that_is_overtaken_is_found() {
        let queue = |first, second, from| {
            let mut history = HistoryBuilder::default();
            wait(&mut history, 11, 0, 10, 100, "a", granted("a", first));
            wait(&mut history, 12, from, 30, 100, "b", granted("b", second));
            history
        };
        queue(5, 6, 20).passes("P10");
        queue(6, 5, 20).fails("P10");
        // The second request was sent before the first had a position, so either may be first.
        queue(6, 5, 9).passes("P10");
        let mut history = queue(6, 5, 20);
        history.at(15, HistoryEvent::Detached { op: 11 }).passes("P10");
        let mut history = queue(6, 5, 20);
        history.at(15, HistoryEvent::Fault { fault: 1, kind: "kill".into(), nodes: vec![] }).passes("P10");
        let first = Terms { priority: 1, ..Terms::default() };
        queue(6, 5, 20).terms("b", first).passes("P10");
        queue(6, 5, 20).terms("a", first).terms("b", first).fails("P10");
        queue(6, 5, 20).successor(40, "b").passes("P10");
    }

    #[test]
    fn waiter_that_is_denied_while_a_later_one_is_granted_is_found() {
        let queue = |to| {
            let mut history = HistoryBuilder::default();
            wait(&mut history, 11, 0, 10, 100, "a", denied());
            wait(&mut history, 12, 20, 30, to, "b", granted("b", 5));
            history
        };
        queue(101).passes("P10");
        queue(90).fails("P10");
    }

    #[test]
    fn waiter_whose_wait_was_over_is_not_overtaken() {
        let queue = |deleted, clock_ms| {
            let mut history = HistoryBuilder::default();
            history.stamped(0, 500, change(ChangeKind::Acquired, 1, "x", 1));
            wait(&mut history, 11, 1, 10, 100, "a", denied());
            history.stamped(40, 600, ended(ChangeKind::Deleted, deleted, "", 1, "x", EndReason::Revoked));
            wait(&mut history, 12, 20, 30, 90, "b", granted("b", 5));
            history.stamped(50, clock_ms, change(ChangeKind::Acquired, 5, "b", 5));
            history
        };
        queue(4, 600).passes("P10");
        queue(6, 600).fails("P10");
        // Nine seconds have passed on the lease clock.
        queue(6, 9499).fails("P10");
        queue(6, 9500).passes("P10");
    }

    #[test]
    fn worker_is_granted_shards_before_its_wait_is_over() {
        let mut history = HistoryBuilder::default();
        wait(&mut history, 11, 0, 10, 100, "a", denied());
        history.placeholder(1).sublease(20, 0, "a").fails("P10");
        assert_eq!(history.terms("a", worker(2)).find("P10").violated, 0);
    }

    #[test]
    fn waiter_whose_due_time_is_done_is_not_overtaken() {
        let mut history = HistoryBuilder::default();
        wait(&mut history, 11, 0, 10, 100, "a", Outcome::Ended { token: 0, reason: EndReason::AlreadyDone });
        wait(&mut history, 12, 20, 30, 90, "b", granted("b", 5));
        history.passes("P10");
    }

    #[test]
    fn grant_to_a_waiter_whose_wait_was_over_is_found() {
        let mut history = HistoryBuilder::default();
        wait(&mut history, 11, 0, 10, 100, "a", denied());
        history.committed(5, change(ChangeKind::Acquired, 1, "x", 1)).passes("P10");
        history.committed(120, ended(ChangeKind::Acquired, 2, "a", 2, "x", EndReason::Released)).fails("P10");
    }
}
