//! **P6, search. Some order of each lease's operations explains all their answers.**
//!
//! This is a second opinion on linearizability. The other checks of P6 trust the revisions that the service assigns.
//! The search ([`crate::search`]) looks at no revision at all, so a mistake in how revisions are assigned cannot hide
//! behind them.
//!
//! Two holders at once would break it, and so would a read that shows a holder after its release was acknowledged.

use std::collections::BTreeMap;

use crate::{
    findings::{Findings, Property},
    joined_history::{JoinedHistory, Op},
    search::{self, Verdict},
};

pub(super) const PROPERTY: Property = Property {
    id: "P6.search",
    claim: "Some order of each lease's operations explains all their answers, revisions unseen.",
    check,
};

/// The greatest number of steps for all leases together.
const MAX_STEPS: u64 = 30_000_000;
/// The greatest number of steps for one lease.
const MAX_STEPS_PER_LEASE: u64 = 3_000_000;

fn check(history: &JoinedHistory<'_>, findings: &mut Findings) {
    let mut by_lease: BTreeMap<&str, Vec<&Op<'_>>> = BTreeMap::new();
    for op in &history.ops {
        if let Some(lease) = op.lease() {
            by_lease.entry(lease).or_default().push(op);
        }
    }
    let mut left = MAX_STEPS;
    let mut given_up = 0;
    for (lease, ops) in by_lease {
        let Some(problem) = search::Problem::of(history, lease, &ops) else { continue };
        let (verdict, steps) = problem.solve(MAX_STEPS_PER_LEASE.min(left));
        left -= steps.min(left);
        match verdict {
            Verdict::Explained => findings.checked += problem.len() as u64,
            Verdict::GivenUp => given_up += 1,
            Verdict::Impossible { stuck, explained } => {
                findings.checked += problem.len() as u64;
                findings.violation(stuck.map_or(0, |op| op.answered), lease, || {
                    let stuck = stuck.map_or_else(String::new, |op| format!(" The first that contradicts them is {}.", history.describe(op)));
                    format!(
                        "No order of the {} operations on {lease} explains their answers. The best order explains {explained} of them, and no other operation fits after them.{stuck}",
                        problem.len()
                    )
                });
            }
        }
    }
    if given_up > 0 {
        findings.note(format!("the search gave up on {given_up} leases, because they have too many possible orders"));
    }
}

#[cfg(test)]
mod tests {
    use crate::{
        history::{Call, EndReason, Meta, Outcome, ReleaseOutcome},
        history_builder::{HistoryBuilder, LEASE, acquire, state},
    };

    #[test]
    fn history_with_a_valid_order_is_accepted() {
        let mut history = HistoryBuilder::default();
        history
            .granted(0, 5, "a", 1)
            .got(1, 6, None, 0)
            .op(2, 4, "b", acquire("b"), Outcome::Denied { lease: state("a", 1), revision: 0 })
            .renewed(10, 15, 1, 1000)
            .released(20, 30, 1, ReleaseOutcome::Released)
            .granted(22, 28, "b", 2)
            .lost(31, 32, 1, EndReason::Released)
            .got(40, 41, Some(state("b", 2)), 0)
            .granted(1100, 1110, "c", 3);
        history.passes("P6.search");
    }

    #[test]
    fn only_a_revoked_hold_is_deleted_without_force_and_it_keeps_others_out() {
        let deleted = |revoked_at| {
            let call = Call::Delete { lease: LEASE.into(), force: false };
            let mut history = HistoryBuilder::default();
            history.granted(0, 5, "a", 1).revoked(revoked_at, revoked_at + 5, 1, false);
            history.op(50, 60, "operator", call, Outcome::Deleted { lease: state("a", 1), revision: 0 });
            history
        };
        deleted(20).got(70, 71, None, 0).passes("P6.search");
        deleted(20).granted(70, 75, "b", 2).fails("P6.search");
        deleted(80).fails("P6.search");
    }

    #[test]
    fn repeated_request_may_be_answered_as_ended_after_a_release() {
        let over = || Outcome::Ended { token: 1, reason: EndReason::Released };
        let mut history = HistoryBuilder::default();
        history.granted(0, 5, "a", 1).released(10, 12, 1, ReleaseOutcome::Released).granted(14, 16, "b", 2).op(
            20,
            21,
            "a",
            acquire("a"),
            over(),
        );
        history.passes("P6.search");
        // Nobody has ended the hold, and it cannot have expired yet.
        HistoryBuilder::default()
            .granted(0, 5, "a", 1)
            .op(20, 21, "a", acquire("a"), over())
            .got(30, 31, Some(state("a", 1)), 0)
            .fails("P6.search");
    }

    #[test]
    fn answers_without_a_valid_order_are_found() {
        // The read shows a grant that was not requested yet.
        HistoryBuilder::default().got(0, 1, Some(state("a", 1)), 0).granted(2, 5, "a", 1).fails("P6.search");
        // The lease is gone after it was granted, and before it can have expired.
        HistoryBuilder::default().granted(0, 5, "a", 1).got(6, 7, None, 0).fails("P6.search");
        HistoryBuilder::default().granted(0, 5, "a", 1).got(6, 7, Some(state("", 1)), 0).fails("P6.search");
        HistoryBuilder::default().granted(0, 5, "a", 1).got(6, 1007, Some(state("", 1)), 0).passes("P6.search");
        // Two clients hold the lease at the same time.
        HistoryBuilder::default().granted(0, 5, "a", 1).granted(0, 6, "b", 2).fails("P6.search");
        // The renewal was acknowledged after a release.
        HistoryBuilder::default()
            .granted(0, 5, "a", 1)
            .released(6, 7, 1, ReleaseOutcome::Released)
            .renewed(8, 9, 1, 1000)
            .fails("P6.search");
        // The acquire was denied, although nobody can hold the lease.
        let denied = Outcome::Denied { lease: state("a", 1), revision: 0 };
        HistoryBuilder::default()
            .granted(0, 5, "a", 1)
            .released(6, 7, 1, ReleaseOutcome::Released)
            .op(8, 9, "b", acquire("b"), denied)
            .fails("P6.search");
        // The release of the owner was refused, but the owner still holds the lease.
        HistoryBuilder::default()
            .granted(0, 5, "a", 1)
            .released(6, 7, 1, ReleaseOutcome::NotHolder)
            .renewed(8, 9, 1, 1000)
            .fails("P6.search");
        // A deposed raft leader answered the read.
        HistoryBuilder::default()
            .granted(0, 5, "a", 1)
            .released(6, 7, 1, ReleaseOutcome::Released)
            .granted(8, 9, "b", 2)
            .got(10, 11, Some(state("a", 1)), 0)
            .fails("P6.search");
    }

    #[test]
    fn operation_with_unknown_outcome_may_have_taken_effect_or_not() {
        let unknown = || Outcome::Unknown { error: String::new() };
        let release =
            || Call::Release { lease: LEASE.into(), token: 1, holder: String::new(), request_id: String::new() };
        let mut history = HistoryBuilder::default();
        history.granted(0, 5, "a", 1).op(6, 7, "a", release(), unknown());
        history.clone().got(8, 9, Some(state("a", 1)), 0).passes("P6.search");
        history.clone().got(8, 9, Some(state("", 1)), 0).passes("P6.search");
        history.clone().got(8, 9, Some(state("", 1)), 0).got(10, 11, Some(state("a", 1)), 0).fails("P6.search");
        let mut history = HistoryBuilder::default();
        // Otherwise a client that is not in the history might have done it.
        history.meta(Meta { all_clients_recorded: true, ..Meta::default() }).op(0, 5, "a", acquire("a"), unknown());
        history.clone().got(8, 9, Some(state("a", 1)), 0).passes("P6.search");
        history.clone().got(8, 9, Some(state("b", 1)), 0).op(10, 11, "b", acquire("b"), unknown()).fails("P6.search");
        history.got(8, 9, Some(state("a", 1)), 0).got(10, 11, Some(state("a", 2)), 0).fails("P6.search");
    }

    #[test]
    fn repeated_request_may_not_be_answered_as_ended_before_a_release() {
        let ended = || Outcome::Ended { token: 1, reason: EndReason::Released };
        let mut history = HistoryBuilder::default();
        history.granted(0, 5, "a", 1);
        history
            .clone()
            .released(6, 7, 1, ReleaseOutcome::Released)
            .op(8, 9, "a", acquire("a"), ended())
            .passes("P6.search");
        history.op(6, 7, "a", acquire("a"), ended()).fails("P6.search");
    }

    #[test]
    fn release_that_was_sent_again_inside_the_cluster_may_say_that_it_was_over() {
        let mut history = HistoryBuilder::default();
        history
            .granted(0, 5, "a", 1)
            .released(6, 9, 1, ReleaseOutcome::NotHolder)
            .granted(5, 8, "b", 2)
            .passes("P6.search");
    }

    #[test]
    fn reclaim_whose_own_hold_is_over_has_ended_the_hold_before_it() {
        let followed_by = |reclaim| {
            let mut call = acquire("a");
            if let Call::Acquire { reclaim: flag, .. } = &mut call {
                *flag = reclaim;
            }
            let mut history = HistoryBuilder::default();
            history.granted(0, 5, "a", 1).op(6, 7, "a", call, Outcome::Ended { token: 2, reason: EndReason::Released });
            history.lost(8, 9, 1, EndReason::Reclaimed);
            history
        };
        followed_by(true).passes("P6.search");
        followed_by(false).fails("P6.search");
    }

    #[test]
    fn revoked_or_deleted_hold_keeps_others_out_until_its_release() {
        let (mut revoked, mut deleted) = (HistoryBuilder::default(), HistoryBuilder::default());
        revoked.revoked(6, 7, 1, false).got(10, 11, Some(state("a", 1)), 0);
        deleted.deleted(6, 7, 2).got(10, 11, None, 0);
        for mut history in [revoked, deleted] {
            history.granted(0, 5, "a", 1).lost(8, 9, 1, EndReason::Revoked);
            history.clone().granted(1000, 1010, "b", 3).passes("P6.search");
            history.granted(20, 30, "b", 3).fails("P6.search");
            history.clone().revoked(12, 13, 1, true).passes("P6.search");
            history.released(12, 13, 1, ReleaseOutcome::Released).passes("P6.search");
        }
    }

    #[test]
    fn clocks_outside_the_promise_excuse_an_early_end() {
        let mut history = HistoryBuilder::default();
        history
            .meta(Meta { clocks_within_promise: false, ..Meta::default() })
            .granted(0, 5, "a", 1)
            .granted(6, 7, "b", 2)
            .passes("P6.search");
    }
}
