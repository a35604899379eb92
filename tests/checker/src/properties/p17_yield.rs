//! **P17. A yield stops the renewals at its time, shortens no deadline, and comes only by a call or by consent.**
//!
//! The successor waits at most the drain time and one duration, so a yield is never withdrawn or postponed, also not by
//! a reclaim. Only a revocation takes its place. A holder that hears nothing of it keeps its deadline. The table asks by itself only if the holder has named
//! a drain time, and a waiter of higher priority has waited for its `preempt_after`. A worker consents by joining, and
//! P19 checks that its yield was needed.
//!
//! A server that ends the hold at the yield time would break it, and so would one that preempts an old client.

use std::collections::{HashMap, HashSet};

use crate::{
    findings::{Findings, Property},
    history::{Call, Change, ChangeKind, Committed, EndReason, Outcome, Place, Terms},
    holders,
    joined_history::{JoinedHistory, sublease_number},
    text,
};

pub(super) const PROPERTY: Property = Property {
    id: "P17",
    claim: "A yield stops renewals at its time, shortens no deadline, and needs a call or consent.",
    check,
};

/// The drain time of a worker that has named none.
const WORKER_DRAIN_MS: u64 = 30_000;

/// The true time by which each hold was asked to yield, by token.
type Yields = HashMap<u64, u64>;

fn check(history: &JoinedHistory<'_>, findings: &mut Findings) {
    let agreed = agreed_yields(history);
    let mut yields = Yields::new();
    let mut newest: HashMap<&str, &Committed> = HashMap::new();
    for &(at, committed) in &history.witness.changes {
        let change = &committed.change;
        let Some(clock) = committed.clock_ms else { continue };
        if committed.yield_at_ms.is_some() {
            yields.entry(change.token).or_insert(at);
        }
        let before = newest.insert(&change.lease, committed);
        let mut require = |holds: bool, problem: &str| {
            findings.check(holds, at, &change.lease, || {
                let state = |of: &Committed| format!("deadline {:?}, yield time {:?}", of.deadline_ms, of.yield_at_ms);
                format!(
                    "The committed {} {problem}. The lease clock showed {clock} ms. Before: {}. After: {}.",
                    text::change(change),
                    before.map_or_else(|| "nothing".into(), state),
                    state(committed)
                )
            });
        };
        let earlier = before.and_then(|before| before.yield_at_ms);
        if change.reason == Some(EndReason::Preempted) {
            require(earlier.is_some_and(|time| clock >= time), "ends a hold as preempted that was not");
        }
        let is_reclaim = change.reason == Some(EndReason::Reclaimed);
        let goes_on = matches!(change.kind, ChangeKind::Renewed | ChangeKind::Updated);
        if let Some(earlier) = earlier.filter(|_| (goes_on || is_reclaim) && !change.revoked) {
            require(committed.yield_at_ms.is_some_and(|time| time <= earlier), "withdraws or postpones a yield");
            require(clock <= earlier || !(committed.renews() || is_reclaim), "prolongs a hold after its yield time");
        }
        let Some(time) = committed.yield_at_ms else { continue };
        if goes_on {
            let deadline = before.and_then(|before| before.deadline_ms);
            require(committed.deadline_ms >= deadline, "shortens the deadline of a hold that yields");
        }
        if !(goes_on || is_reclaim) || earlier != Some(time) {
            let drain = time.checked_sub(clock);
            let terms = history.sharing.terms(&change.lease, &change.holder);
            let is_agreed = (terms.shards.is_some() || agreed.contains(&change.revision)) && drain == own_drain(terms);
            let is_explained = is_agreed || was_called(history, at, committed, drain);
            if history.meta.all_edits_recorded {
                require(is_explained, "sets a yield time that neither a call nor the holder's consent explains");
            }
        }
    }
    check_answers(history, findings, &yields);
    check_final(history, findings);
}

/// Returns the drain time to which a holder has agreed.
fn own_drain(terms: Terms) -> Option<u64> {
    terms.drain_ms.or(terms.shards.map(|_| WORKER_DRAIN_MS))
}

/// Tells whether a call had been sent by a time that asks this hold to yield, with this drain time.
fn was_called(history: &JoinedHistory<'_>, at: u64, committed: &Committed, drain: Option<u64>) -> bool {
    let change = &committed.change;
    let default = own_drain(history.sharing.terms(&change.lease, &change.holder)).unwrap_or(change.duration_ms);
    history.ops.iter().take_while(|op| op.sent <= at).any(|op| {
        matches!(op.invoke.call, Call::Yield { token, drain_ms, .. }
            if token == change.token && Some(drain_ms.unwrap_or(default)) == drain)
    })
}

/// Returns the revisions of the changes at which a waiter had the right to have the exclusive holder yield.
fn agreed_yields(history: &JoinedHistory<'_>) -> HashSet<u64> {
    let mut agreed = HashSet::new();
    holders::for_each_step(history, |step| {
        for change in step.changes.iter().map(|committed| &committed.change) {
            let waited = |place: &Place| step.queue.clock_ms.saturating_sub(place.since_ms.unwrap_or(0));
            let mut queued = step.before.iter().chain(&step.queue.waiters);
            // A waiter that joins in the entry that deletes the lease is in no queue.
            let is_unseen = step.queue.has_new_place
                && step
                    .changes
                    .iter()
                    .any(|it| it.change.kind == ChangeKind::Deleted && it.change.revision > change.revision);
            if queued.any(|place| may_preempt(history, change, &place.holder, waited(place)))
                || (is_unseen && history.sharing.holders(&change.lease).any(|it| may_preempt(history, change, it, 0)))
            {
                agreed.insert(change.revision);
            }
        }
    });
    // A waiter that joins and is granted within one entry is in no queue, and such an entry may record none.
    let changes = &history.witness.changes;
    for (index, (_, asked)) in changes.iter().enumerate().filter(|(_, (_, it))| it.yield_at_ms.is_some()) {
        let later = changes[index + 1..].iter().take_while(|(_, it)| it.clock_ms == asked.clock_ms);
        let mut grants = later.map(|(_, it)| &it.change).filter(|it| it.kind == ChangeKind::Acquired);
        let is_of_lease = |grant: &Change| grant.lease.split(':').next() == Some(asked.change.lease.as_str());
        if grants.any(|grant| is_of_lease(grant) && may_preempt(history, &asked.change, &grant.holder, 0)) {
            agreed.insert(asked.change.revision);
        }
    }
    agreed
}

/// Tells whether the terms of both sides let a waiter have the exclusive holder of a change yield.
fn may_preempt(history: &JoinedHistory<'_>, change: &Change, waiter: &str, waited_ms: u64) -> bool {
    let holder = history.sharing.terms(&change.lease, &change.holder);
    let waiter = history.sharing.terms(&change.lease, waiter);
    let consents = holder.drain_ms.is_some() && sublease_number(&change.lease).is_none();
    consents && waiter.priority > holder.priority && waiter.preempt_after_ms.is_some_and(|after| waited_ms >= after)
}

/// Checks that clients hear of a yield only if there is one, and that every renewal after it tells of it.
fn check_answers(history: &JoinedHistory<'_>, findings: &mut Findings, yields: &Yields) {
    // A witness that comes from a watch has no times on the lease clock.
    let is_known = |token: u64| history.witness.change(token).is_some_and(|(_, grant)| grant.clock_ms.is_some());
    for (token, at) in history.sharing.yields_heard.iter().filter(|(token, _)| is_known(**token)) {
        findings.check(yields.contains_key(token), *at, "", || {
            format!("At {} the holder of token {token} heard of a yield that was never committed.", history.time(*at))
        });
    }
    for op in &history.ops {
        let lease = op.lease().unwrap_or_default();
        match (&op.invoke.call, op.outcome) {
            (Call::Renew { token, .. }, Some(Outcome::Lost { reason: EndReason::Preempted, .. }))
            | (_, Some(Outcome::Yielded { token }))
                if is_known(*token) =>
            {
                // A revoked hold has nothing left to yield.
                let is_revoked = matches!(op.outcome, Some(Outcome::Yielded { .. }))
                    && history.hold(lease, *token).is_some_and(|hold| hold.revoked_before.is_some());
                findings.check(yields.contains_key(token) || is_revoked, op.answered, lease, || {
                    format!("An answer tells of a yield that was never committed ({}).", history.describe(op))
                });
            }
            (Call::Renew { token, .. }, Some(Outcome::Renewed { .. }))
                if yields.get(token).is_some_and(|asked| *asked < op.sent) =>
            {
                let heard = history.sharing.yields_heard.get(token).is_some_and(|heard| *heard <= op.answered);
                // The entry of the renewal may also end or revoke the hold, which then has nothing left to yield.
                let is_over = history.witness.change(*token).is_some_and(|(_, grant)| {
                    let mut later =
                        history.witness.of_lease(&grant.change.lease).filter(|(_, it)| it.change.revision > *token);
                    later.any(|(at, it)| at <= op.answered && (it.change.reason.is_some() || it.change.revoked))
                });
                findings.check(heard || is_over, op.answered, lease, || {
                    format!("A renewal did not tell its holder of the yield ({}).", history.describe(op))
                });
            }
            _ => {}
        }
    }
}

/// Checks in true time that no renewal succeeds that was sent after another one was answered as preempted.
fn check_final(history: &JoinedHistory<'_>, findings: &mut Findings) {
    let mut preempted: HashMap<u64, u64> = HashMap::new();
    for op in &history.ops {
        let Call::Renew { lease, token, .. } = &op.invoke.call else { continue };
        if preempted.get(token).is_some_and(|answered| *answered < op.sent) {
            findings.check(!matches!(op.outcome, Some(Outcome::Renewed { .. })), op.answered, lease, || {
                format!("A hold was renewed after it had been preempted ({}).", history.describe(op))
            });
        }
        if let Some(Outcome::Lost { reason: EndReason::Preempted, .. }) = op.outcome {
            preempted.entry(*token).or_insert(op.answered);
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::{
        history::{Call, Change, ChangeKind, Committed, EndReason, HistoryEvent, Meta, Outcome, Queue, Terms},
        history_builder::{HistoryBuilder, LEASE, change, ended, place, worker},
    };

    /// Returns a change at a time of the lease clock, with the deadline and the yield time after it.
    fn at(clock: u64, change: Change, deadline: u64, yield_at_ms: Option<u64>) -> HistoryEvent {
        let (clock_ms, deadline_ms) = (Some(clock), Some(deadline));
        HistoryEvent::Committed(Committed { change, clock_ms, deadline_ms, yield_at_ms, ..Committed::default() })
    }

    /// Returns a history in which the holder `a` is asked at 100 ms to yield at 300 ms, and then has this deadline.
    fn asked(deadline: u64) -> HistoryBuilder {
        let mut history = HistoryBuilder::default();
        history.meta(Meta { all_edits_recorded: true, ..Meta::default() });
        history.at(0, at(0, change(ChangeKind::Acquired, 1, "a", 1), 1000, None));
        history.at(100, at(100, change(ChangeKind::Updated, 3, "a", 1), deadline, Some(300)));
        history
    }

    fn called(deadline: u64, drain_ms: u64) -> HistoryBuilder {
        let call = Call::Yield { lease: LEASE.into(), token: 1, drain_ms: Some(drain_ms) };
        let mut history = asked(deadline);
        history.op(90, 110, "operator", call, Outcome::Yielded { token: 1 });
        history
    }

    #[test]
    fn renewal_or_reclaim_after_the_yield_time_is_found() {
        let renewed = || change(ChangeKind::Renewed, 4, "a", 1);
        let reclaimed = || ended(ChangeKind::Acquired, 4, "a", 4, "a", EndReason::Reclaimed);
        for next in [renewed(), reclaimed()] {
            called(1000, 200).at(300, at(300, next.clone(), 1300, Some(300))).passes("P17");
            assert!(
                called(1000, 200).at(301, at(301, next.clone(), 1301, Some(300))).fails("P17").contains("prolongs")
            );
            assert!(called(1000, 200).at(200, at(200, next, 1200, None)).fails("P17").contains("withdraws"));
        }
    }

    #[test]
    fn yield_that_shortens_the_deadline_or_has_another_drain_time_is_found() {
        called(1000, 200).passes("P17");
        assert!(called(300, 200).fails("P17").contains("shortens"));
        called(1000, 500).fails("P17");
    }

    #[test]
    fn yield_without_the_consent_of_both_sides_is_found() {
        let preempted = |drain_ms, priority, preempt_after_ms| {
            let mut history = asked(1000);
            history.terms("a", Terms { drain_ms, ..Terms::default() });
            history.terms("b", Terms { priority, preempt_after_ms, ..Terms::default() });
            history.queue(100, 2, 3, &[place(2, "b")]);
            history
        };
        preempted(Some(200), 1, Some(100)).passes("P17");
        preempted(None, 1, Some(100)).fails("P17");
        preempted(Some(250), 1, Some(100)).fails("P17");
        preempted(Some(200), 0, Some(100)).fails("P17");
        preempted(Some(200), 1, Some(101)).fails("P17");
        preempted(Some(200), 1, None).fails("P17");
    }

    #[test]
    fn waiter_that_is_granted_in_the_entry_of_its_join_may_have_preempted() {
        let preempted = |after| {
            let mut history = asked(1000);
            history.terms("a", Terms { drain_ms: Some(200), ..Terms::default() });
            history.terms("b", Terms { priority: 1, preempt_after_ms: Some(after), ..Terms::default() });
            history.at(100, at(100, ended(ChangeKind::Acquired, 4, "b", 4, "a", EndReason::Revoked), 1100, None));
            history
        };
        preempted(0).passes("P17");
        preempted(1).fails("P17");
    }

    #[test]
    fn waiter_that_joins_in_the_entry_of_a_delete_may_have_preempted() {
        let preempted = |after, has_new_place| {
            let mut history = asked(1000);
            history.terms("a", Terms { drain_ms: Some(200), ..Terms::default() });
            history.terms("b", Terms { priority: 1, preempt_after_ms: Some(after), ..Terms::default() });
            history.stamped(100, 100, ended(ChangeKind::Deleted, 4, "", 1, "a", EndReason::Revoked));
            let queue =
                Queue { lease: LEASE.into(), after: 1, upto: 4, clock_ms: 100, has_new_place, ..Queue::default() };
            history.at(100, HistoryEvent::Queue(queue));
            history
        };
        preempted(0, true).passes("P17");
        preempted(0, false).fails("P17");
        preempted(1, true).fails("P17");
    }

    #[test]
    fn worker_yields_with_its_own_drain_time() {
        asked(1000).terms("a", Terms { drain_ms: Some(200), ..worker(4) }).passes("P17");
        asked(1000).terms("a", worker(4)).fails("P17");
    }

    #[test]
    fn answers_that_hide_or_invent_a_yield_are_found() {
        let heard = HistoryEvent::Yielding { token: 1 };
        called(1000, 200).renewed(150, 160, 1, 1000).at(160, heard.clone()).passes("P17");
        called(1000, 200).renewed(150, 160, 1, 1000).fails("P17");
        let mut preempted = called(1000, 200);
        preempted.at(160, heard.clone()).lost(310, 320, 1, EndReason::Preempted).passes("P17");
        preempted.renewed(330, 340, 1, 1000).fails("P17");
        let mut never_asked = HistoryBuilder::default();
        never_asked.stamped(0, 0, change(ChangeKind::Acquired, 1, "a", 1));
        never_asked.clone().at(160, heard).fails("P17");
        never_asked.clone().lost(310, 320, 1, EndReason::Preempted).fails("P17");
        never_asked.stamped(1001, 1001, ended(ChangeKind::Expired, 2, "", 1, "a", EndReason::Preempted)).fails("P17");
    }
}
