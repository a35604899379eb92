//! **P3. No hold ends before the deadline that its holder computed, unless the holder asked for the end or is dead.**
//!
//! A holder works until its own deadline without asking anybody. If the service ended the hold earlier, it could grant
//! the lease to somebody else while the first holder still works.
//!
//! A raft leader that lost a renewal, or that counts the duration from an earlier moment than the holder does, would
//! break it. So would a new raft leader whose clock runs ahead. If the clocks of the run broke their promise, an early
//! end proves nothing.
//!
//! A grant from the queue with `valid_for` is such a promise too, although it is not claimed yet.
//!
//! An Abandon asks for the expiry of the holds that were granted to the request that it names, and of no others. P23
//! checks that their process had died.
//!
//! A revocation or a forced delete asks for nothing of the kind, unless it declares the holder dead. A deleted hold is
//! gone at once, so what must wait is the next grant.

use crate::{
    findings::{Findings, Property},
    history::EndReason,
    joined_history::{Hold, JoinedHistory},
    text,
};

pub(super) const PROPERTY: Property = Property {
    id: "P3",
    claim: "No hold ends before its holder's deadline, unless the holder asked for it or is dead.",
    check,
};

fn check(history: &JoinedHistory<'_>, findings: &mut Findings) {
    if !history.meta.clocks_within_promise {
        findings.note("clocks broke their promise, so an early end is possible");
        return;
    }
    for (lease, holds) in &history.holds {
        for (token, hold) in holds {
            let deadline = hold.earliest_end(history.meta.early_ppm, history.meta.early_ms);
            let Some(ended) = freed_before(history, lease, *token, hold).filter(|_| deadline != 0) else { continue };
            let is_dead = hold.was_abandoned(ended) || hold.was_declared_dead(ended);
            let requested = hold.end_requested.is_some_and(|requested| requested <= ended) && !ran_out(hold.reason);
            findings.check(requested || is_dead || ended >= deadline, ended, lease, || {
                format!(
                    "The {} was over by {} (reason: {}). That is {} before {}, the deadline that its last acknowledged grant or renewal promised.",
                    text::hold(lease, hold.holder, *token),
                    history.time(ended),
                    text::reason(hold.reason),
                    text::milliseconds(deadline - ended),
                    history.time(deadline)
                )
            });
        }
    }
    believed_deadlines(history, findings);
    revoked_beliefs(history, findings);
}

/// Returns the first time by which a hold certainly kept nobody out any more.
fn freed_before(history: &JoinedHistory<'_>, lease: &str, token: u64, hold: &Hold<'_>) -> Option<u64> {
    let ended = hold.ended_before?;
    let may_be_deleted = matches!(hold.reason, None | Some(EndReason::Revoked))
        && hold.delete_requested.is_some_and(|requested| requested <= ended);
    if may_be_deleted { history.next_hold(lease, token)?.granted_before } else { Some(ended) }
}

/// Checks that a revoked or deleted hold keeps others out while its holder acts. The releases of an SDK are not on record,
/// but it sends one only after the belief has ended.
fn revoked_beliefs(history: &JoinedHistory<'_>, findings: &mut Findings) {
    let lag = history.meta.doubt_lag_ms.saturating_mul(1_000_000);
    for interval in &history.beliefs {
        let (lease, token) = (interval.belief.lease.as_str(), interval.belief.token);
        let Some(hold) = history.hold(lease, token).filter(|it| it.reason == Some(EndReason::Revoked)) else {
            continue;
        };
        let Some(freed) = freed_before(history, lease, token, hold) else { continue };
        // P1 judges a reclaim.
        let is_reclaimed = history.next_hold(lease, token).is_some_and(|next| next.holder == hold.holder);
        let has_stopped = interval.to <= freed.saturating_add(lag);
        findings.check(has_stopped || is_reclaimed || hold.was_declared_dead(freed), freed, lease, || {
            format!(
                "The {} was taken away, and the lease was free by {}, but its holder acted until {}.",
                text::hold(lease, &interval.belief.holder, token),
                history.time(freed),
                history.time(interval.to)
            )
        });
    }
}

const fn ran_out(reason: Option<EndReason>) -> bool {
    matches!(reason, Some(EndReason::Expired | EndReason::Unclaimed | EndReason::Preempted))
}

/// Checks expired holds against the deadlines that their holders recorded, however those asked for the lease.
fn believed_deadlines(history: &JoinedHistory<'_>, findings: &mut Findings) {
    for interval in history.beliefs.iter().filter(|interval| interval.deadline != u64::MAX) {
        let (lease, token) = (interval.belief.lease.as_str(), interval.belief.token);
        let Some(hold) = history.holds.get(lease).and_then(|holds| holds.get(&token)) else { continue };
        let Some(ended) = hold.ended_before.filter(|_| ran_out(hold.reason)) else { continue };
        let has_died = hold.was_abandoned(ended) && interval.to <= ended;
        findings.check(has_died || ended >= interval.deadline, ended, lease, || {
            format!(
                "The {} had expired by {}, but its holder counted on it until {}.",
                text::hold(lease, &interval.belief.holder, token),
                history.time(ended),
                history.time(interval.deadline)
            )
        });
    }
}

#[cfg(test)]
mod tests {
    use crate::{
        history::{Call, Change, ChangeKind, EndReason, Meta, Outcome, QUARANTINE_HOLDER, ReleaseOutcome},
        history_builder::{HistoryBuilder, LEASE, change, ended, state},
    };

    #[test]
    fn revoked_hold_lasts_until_its_release_or_its_deadline() {
        let ends_at = |at, holder_is_dead| {
            let mut history = HistoryBuilder::default();
            history.granted(0, 5, "a", 1).revoked(50, 60, 1, holder_is_dead).lost(100, 110, 1, EndReason::Revoked);
            history.committed(at, ended(ChangeKind::Acquired, 3, "b", 3, "a", EndReason::Revoked));
            history
        };
        ends_at(1000, false).passes("P3");
        ends_at(900, false).fails("P3");
        ends_at(900, false).released(890, 910, 1, ReleaseOutcome::Released).passes("P3");
        ends_at(55, true).passes("P3");
    }

    #[test]
    fn deadline_outlives_a_forced_delete() {
        let granted_at = |at| {
            let mut history = HistoryBuilder::default();
            history.deleted(50, 60, 2).committed(55, ended(ChangeKind::Deleted, 2, "", 1, "a", EndReason::Revoked));
            history.committed(70, change(ChangeKind::Acquired, 3, QUARANTINE_HOLDER, 3));
            history.committed(at, ended(ChangeKind::Acquired, 4, "b", 4, QUARANTINE_HOLDER, EndReason::Expired));
            history
        };
        granted_at(1000).granted(0, 5, "a", 1).passes("P3");
        granted_at(900).granted(0, 5, "a", 1).fails("P3");
        granted_at(900).granted(0, 5, "a", 1).released(890, 910, 1, ReleaseOutcome::Released).passes("P3");
        // The operator may name the token of the holder, or that of its stand-in.
        for token in [1, 3] {
            granted_at(900).granted(0, 5, "a", 1).revoked(890, 910, token, true).passes("P3");
            granted_at(900).granted(0, 5, "a", 1).revoked(890, 910, token, false).fails("P3");
        }
        granted_at(900).belief(5, 900, "a", 1).passes("P3");
        assert!(granted_at(900).belief(5, 901, "a", 1).fails("P3").contains("was taken away"));
    }

    #[test]
    fn deadline_outlives_a_plain_delete_of_a_revoked_lease() {
        let granted_at = |at| {
            let (call, outcome) =
                (Call::Delete { lease: LEASE.into(), force: false }, Outcome::Unknown { error: String::new() });
            let mut history = HistoryBuilder::default();
            history.granted(0, 5, "a", 1).revoked(20, 30, 1, false).op(50, 60, "operator", call, outcome);
            history.committed(55, ended(ChangeKind::Deleted, 3, "", 1, "a", EndReason::Revoked));
            history.committed(at, change(ChangeKind::Acquired, 4, "b", 4));
            history
        };
        granted_at(1000).passes("P3");
        granted_at(900).fails("P3");
    }

    #[test]
    fn only_an_identity_lease_is_free_at_once_after_a_delete() {
        for (lease, violations) in [("kube-node-lease/x", 0), ("nodes/a", 0), ("nodes/x", 1), (LEASE, 1)] {
            let of_lease = |change| Change { lease: lease.into(), ..change };
            let (call, outcome) =
                (Call::Delete { lease: lease.into(), force: true }, Outcome::Unknown { error: String::new() });
            let mut history = HistoryBuilder::default();
            history.belief_in(lease, 0, 100, "a", 1).op(50, 60, "operator", call, outcome);
            history.committed(55, of_lease(ended(ChangeKind::Deleted, 2, "", 1, "a", EndReason::Revoked)));
            history.committed(70, of_lease(change(ChangeKind::Acquired, 3, "b", 3)));
            assert_eq!(history.find("P3").violated, violations, "{lease}");
        }
    }

    #[test]
    fn early_expiry_is_found_in_every_kind_of_answer() {
        let expired = || ended(ChangeKind::Expired, 3, "", 1, "a", EndReason::Expired);
        let held = || {
            let mut history = HistoryBuilder::default();
            history.granted(0, 5, "a", 1).renewed(500, 510, 1, 1000);
            history
        };
        held().watch(0, 1, 0).event(1498, 1, expired()).passes("P3");
        held().watch(0, 1, 0).event(1490, 1, expired()).fails("P3");
        held().granted(1400, 1490, "b", 3).fails("P3");
        held().granted(1400, 1500, "b", 3).passes("P3");
        held().lost(1400, 1490, 1, EndReason::Expired).fails("P3");
        held().got(1400, 1490, Some(state("", 1)), 9).fails("P3");
        held().got(1400, 1490, Some(state("b", 2)), 9).fails("P3");
    }

    #[test]
    fn early_end_is_accepted_if_a_client_requested_it_and_its_reason_agrees() {
        let mut history = HistoryBuilder::default();
        history
            .granted(0, 5, "a", 1)
            .released(100, 110, 1, ReleaseOutcome::Released)
            .granted(120, 130, "b", 2)
            .passes("P3");
        let mut lying = HistoryBuilder::default();
        lying
            .granted(0, 5, "a", 1)
            .committed(105, ended(ChangeKind::Expired, 2, "", 1, "a", EndReason::Expired))
            .released(100, 200, 1, ReleaseOutcome::AlreadyReleased);
        lying.fails("P3");
    }

    #[test]
    fn unacknowledged_renewal_promises_nothing_and_bad_clocks_are_an_excuse() {
        let call = || Call::Renew { lease: LEASE.into(), token: 1, duration_ms: Some(1000) };
        let unknown = || Outcome::Unknown { error: "timeout".into() };
        HistoryBuilder::default()
            .granted(0, 5, "a", 1)
            .op(500, 700, "a", call(), unknown())
            .granted(1000, 1010, "b", 2)
            .passes("P3");
        let mut history = HistoryBuilder::default();
        history
            .meta(Meta { clocks_within_promise: false, ..Meta::default() })
            .granted(0, 5, "a", 1)
            .granted(6, 10, "b", 2);
        assert_eq!(history.find("P3").violated, 0);
        history.records.remove(0);
        history.fails("P3");
    }

    #[test]
    fn unclaimed_grant_lasts_for_the_time_that_its_answer_names() {
        use crate::history_builder::acquire;
        let ends_at = |at, valid_for_ms| {
            let granted = Outcome::Granted { lease: state("a", 1), must_renew: true, valid_for_ms, revision: 1 };
            let unclaimed = ended(ChangeKind::Acquired, 2, "b", 2, "a", EndReason::Unclaimed);
            let mut history = HistoryBuilder::default();
            history.op(100, 600, "a", acquire("a"), granted).watch(0, 1, 0);
            history.event(600, 1, change(ChangeKind::Acquired, 1, "a", 1)).event(at, 1, unclaimed);
            history
        };
        ends_at(1600, 1500).passes("P3");
        ends_at(1590, 1500).fails("P3");
        assert_eq!(ends_at(700, 0).find("P3").violated, 0);
        ends_at(700, 0).belief(600, 800, "a", 1).fails("P3");
    }

    #[test]
    fn preempted_hold_lasts_until_its_deadline() {
        let ends_at = |at| {
            let mut history = HistoryBuilder::default();
            history.granted(0, 5, "a", 1).lost(100, 110, 1, EndReason::Preempted);
            history.committed(at, ended(ChangeKind::Expired, 3, "", 1, "a", EndReason::Preempted));
            history
        };
        ends_at(1000).passes("P3");
        ends_at(900).fails("P3");
    }

    #[test]
    fn hand_over_ends_the_previous_hold() {
        let hand_over = |reason| ended(ChangeKind::Acquired, 2, "b", 2, "a", reason);
        HistoryBuilder::default()
            .granted(0, 5, "a", 1)
            .watch(0, 1, 0)
            .event(900, 1, hand_over(EndReason::Expired))
            .fails("P3");
        HistoryBuilder::default()
            .granted(0, 5, "a", 1)
            .watch(0, 1, 0)
            .event(1000, 1, hand_over(EndReason::Expired))
            .passes("P3");
        HistoryBuilder::default()
            .granted(0, 5, "a", 1)
            .watch(0, 1, 0)
            .event(10, 1, change(ChangeKind::Updated, 2, "a", 1))
            .event(1000, 1, hand_over(EndReason::Expired))
            .passes("P3");
    }

    #[test]
    fn expiry_before_the_deadline_that_the_holder_recorded_is_found() {
        let held = || {
            let mut history = HistoryBuilder::default();
            history.belief(0, 900, "a", 1).watch(0, 1, 0);
            history
        };
        let ran_out = || ended(ChangeKind::Expired, 2, "", 1, "a", EndReason::Expired);
        held().event(900, 1, ran_out()).passes("P3");
        held().event(899, 1, ran_out()).fails("P3");
        // The holder released the lease itself.
        assert_eq!(
            held().event(100, 1, ended(ChangeKind::Released, 2, "", 1, "a", EndReason::Released)).find("P3").violated,
            0
        );
    }
}
