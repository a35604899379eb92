//! **P18. Calls for several leases never wait for each other in a circle, and one that fails leaves nothing behind.**
//!
//! `acquire_all` returns all leases in the order of its caller, or none. A release may be lost, so a hold that a caller
//! has given up counts for no circle: only a hold does that was renewed after its caller began to wait.
//!
//! An SDK that acquires in the order of the caller would break it, and so would one that keeps what it has when the next
//! lease is denied.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    findings::{Findings, Property},
    history::{Committed, Place},
    holders,
    joined_history::{JoinedHistory, SetCall},
    text,
};

pub(super) const PROPERTY: Property = Property {
    id: "P18",
    claim: "Calls for several leases never wait in a circle, and one that fails leaves nothing behind.",
    check,
};

/// The time that the releases of a failed call may take while nothing disturbs the cluster.
const RELEASE_TIMEOUT: u64 = 1_000_000_000;
/// The time around a fault or a change of raft leader in which calls may be slow.
const DISTURBED: u64 = 3_000_000_000;

/// The waiters and the holds of each lease.
type Leases<'h> = BTreeMap<&'h str, (&'h [Place], Vec<&'h Committed>)>;

fn check(history: &JoinedHistory<'_>, findings: &mut Findings) {
    if history.sharing.sets.is_empty() {
        return;
    }
    for (holder, call) in &history.sharing.sets {
        match call.answer {
            Some((at, [])) => leaves_nothing(history, findings, holder, call, at),
            Some((at, leases)) => findings.check(leases == call.leases, at, "", || {
                format!("{holder} asked for {:?} and was given {leases:?}.", call.leases)
            }),
            None => {}
        }
    }
    let mut leases = Leases::new();
    holders::for_each_step(history, |step| {
        leases.insert(&step.queue.lease, (&step.queue.waiters, step.holders.all().collect()));
        for caller in step.holders.all().map(|held| held.change.holder.as_str()) {
            if history.sharing.sets.contains_key(caller) {
                let circle = circle(history, &leases, caller);
                findings.check(circle.is_none(), step.at, &step.queue.lease, || {
                    let callers = Vec::from_iter(circle.unwrap_or_default()).join(", ");
                    format!("After entry {} these callers waited in a circle: {callers}.", step.queue.entry)
                });
            }
        }
    });
}

/// Returns all callers for whom `start` waits, directly or not, if it is among them itself.
fn circle<'h>(history: &JoinedHistory<'_>, leases: &Leases<'h>, start: &'h str) -> Option<BTreeSet<&'h str>> {
    let (mut reached, mut next) = (BTreeSet::new(), vec![start]);
    while let Some(caller) = next.pop() {
        let blockers = waits(leases, caller).flat_map(|(_, holds)| holds).filter(|held| {
            let holder = held.change.holder.as_str();
            let renewed_at = held.deadline_ms.map(|deadline| deadline.saturating_sub(held.change.duration_ms));
            let is_kept = |(place, _): (&Place, _)| {
                place.since_ms.zip(renewed_at).is_some_and(|(since, renewed)| since < renewed)
            };
            history.sharing.sets.contains_key(holder) && waits(leases, holder).any(is_kept)
        });
        next.extend(blockers.map(|held| held.change.holder.as_str()).filter(|holder| reached.insert(*holder)));
    }
    reached.contains(start).then_some(reached)
}

/// Returns the attached places of a caller at the leases that it does not hold, each with the holds of that lease.
fn waits<'a, 'h>(leases: &'a Leases<'h>, caller: &str) -> impl Iterator<Item = (&'h Place, &'a [&'h Committed])> {
    leases.values().filter_map(move |(places, holds)| {
        let place = places.iter().find(|place| place.attached && place.holder == caller)?;
        holds.iter().all(|held| held.change.holder != caller).then_some((place, holds.as_slice()))
    })
}

/// Checks that a failed call renews nothing for long. Without a disturbance it soon has no hold and no place either.
fn leaves_nothing(history: &JoinedHistory<'_>, findings: &mut Findings, holder: &str, call: &SetCall<'_>, failed: u64) {
    let changes = &history.witness.changes;
    let clock = changes.iter().filter(|(at, _)| *at >= failed).find_map(|(_, committed)| committed.clock_ms);
    let own = || changes.iter().filter(|(_, committed)| committed.change.holder == holder);
    // A renewal that was on its way may still arrive.
    let late = own().find(|(_, committed)| {
        let limit = clock.map(|clock| clock.saturating_add(2 * committed.change.duration_ms));
        committed.renews() && limit.is_some() && committed.clock_ms > limit
    });
    let text = |problem: String| format!("The call of {holder} failed at {}, but {problem}.", history.time(failed));
    findings.check(late.is_none(), failed, "", || {
        text(late.map(|(_, late)| format!("{} came long after that", text::change(&late.change))).unwrap_or_default())
    });
    let limit = failed.saturating_add(RELEASE_TIMEOUT);
    let (from, to) = (call.sent.saturating_sub(DISTURBED), limit.saturating_add(DISTURBED));
    if history.end < to || history.faults_in(from, to).next().is_some() || history.raft_leader_changes_in(from, to) > 0
    {
        return;
    }
    for (_, grant) in own().filter(|(_, committed)| holders::is_grant(committed)) {
        let (lease, token) = (grant.change.lease.as_str(), grant.change.token);
        let ended = history.holds.get(lease).and_then(|holds| holds.get(&token)?.ended_before);
        findings.check(ended.is_some_and(|ended| ended <= limit), failed, lease, || {
            text(format!("the {} was not over by {}", text::hold(lease, holder, token), history.time(limit)))
        });
    }
    for lease in call.leases {
        let queue = history.sharing.queues.iter().rfind(|(at, queue)| *at <= limit && queue.lease == *lease);
        let waits = queue.is_some_and(|(_, queue)| queue.waiters.iter().any(|place| place.holder == holder));
        findings
            .check(!waits, failed, lease, || text(format!("it still waited for {lease} at {}", history.time(limit))));
    }
}

#[cfg(test)]
mod tests {
    use crate::{
        history::{Change, ChangeKind, Committed, EndReason, HistoryEvent},
        history_builder::{HistoryBuilder, LEASE, change, ended, place},
    };

    const OTHER: &str = "n/m";

    fn call(history: &mut HistoryBuilder, holder: &str) {
        history.at(0, HistoryEvent::AcquireAll { holder: holder.into(), leases: vec![OTHER.into(), LEASE.into()] });
    }

    fn answer(leases: &[&str]) -> HistoryEvent {
        HistoryEvent::AcquiredAll { holder: "a".into(), leases: leases.iter().map(ToString::to_string).collect() }
    }

    #[test]
    fn callers_that_keep_a_lease_each_and_wait_for_the_other_are_found() {
        let crossed = |renewed_at: u64, both_wait: bool| {
            let mut history = HistoryBuilder::default();
            for (revision, holder, lease) in [(1, "a", LEASE), (2, "b", OTHER)] {
                call(&mut history, holder);
                let change = Change { lease: lease.into(), ..change(ChangeKind::Renewed, revision, holder, revision) };
                let renewed = Committed { change, deadline_ms: Some(renewed_at + 1000), ..Committed::default() };
                history.at(renewed_at, HistoryEvent::Committed(renewed));
            }
            history.queue(renewed_at, 0, 2, &[place(3, "b")]);
            history.queue_of(OTHER, renewed_at, 0, 2, &[place(4, if both_wait { "a" } else { "c" })]);
            history
        };
        assert!(crossed(500, true).fails("P18").contains("in a circle: a, b"));
        crossed(500, false).passes("P18");
        // Their releases may have been lost.
        crossed(0, true).passes("P18");
    }

    #[test]
    fn failed_call_that_keeps_a_hold_or_a_place_is_found() {
        let failed = |ends_at| {
            let mut history = HistoryBuilder::default();
            call(&mut history, "a");
            history.stamped(5, 5, change(ChangeKind::Acquired, 1, "a", 1)).at(100, answer(&[]));
            history.stamped(100, 100, change(ChangeKind::Renewed, 2, "a", 1)).at(9000, HistoryEvent::Calm);
            history.stamped(ends_at, ends_at, ended(ChangeKind::Released, 9, "", 1, "a", EndReason::Released));
            history
        };
        failed(1100).passes("P18");
        failed(1101).fails("P18");
        failed(200).queue_of(OTHER, 50, 1, 1, &[place(2, "a")]).fails("P18");
        failed(200).queue_of(OTHER, 50, 1, 1, &[place(2, "a")]).queue_of(OTHER, 150, 2, 2, &[]).passes("P18");
        // A fault excuses a late end, but not the renewals.
        let mut disturbed = failed(5000);
        disturbed.at(50, HistoryEvent::Fault { fault: 1, kind: "kill".into(), nodes: vec![] }).passes("P18");
        disturbed.stamped(2101, 2101, change(ChangeKind::Renewed, 3, "a", 1)).fails("P18");
    }

    #[test]
    fn answer_with_a_part_or_in_another_order_is_found() {
        let answered = |leases: &[&str]| {
            let mut history = HistoryBuilder::default();
            call(&mut history, "a");
            history.at(10, answer(leases));
            history
        };
        answered(&[OTHER, LEASE]).passes("P18");
        answered(&[LEASE, OTHER]).fails("P18");
        answered(&[OTHER]).fails("P18");
    }
}
