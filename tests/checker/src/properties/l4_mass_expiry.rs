//! **L4. Many holds that expire together are all over within their bound.**
//!
//! When a data centre loses power, the leases of thousands of nodes expire at once. Their waiters and watchers depend
//! on all of these ends, not only on the first ones.
//!
//! A raft leader that ends one hold an entry would break it, and so would one whose renewals starve the expiries.

use crate::{
    findings::{Findings, Property},
    history::EndReason,
    joined_history::JoinedHistory,
};

pub(super) const PROPERTY: Property =
    Property { id: "L4", claim: "Many holds that expire together are all over within their bound.", check };

/// The largest number of holds that are not yet a mass expiry.
const FEW_HOLDS: usize = 100;
/// The interval in nanoseconds in which the deadlines of a mass expiry lie.
const WINDOW: u64 = 1_000_000_000;

fn check(history: &JoinedHistory<'_>, findings: &mut Findings) {
    let Some(bound) = history.meta.bounds.mass_expiry else {
        findings.note("not demanded");
        return;
    };
    let mut ends: Vec<(u64, u64)> = Vec::new();
    let holds = history.holds.values().flat_map(|holds| holds.values());
    // The deadline is 0 where no answer and no witness has told it.
    for hold in holds.filter(|hold| hold.latest_deadline != 0) {
        if let (Some(EndReason::Expired), Some(ended)) = (hold.reason, hold.ended_before) {
            ends.push((hold.latest_deadline, ended));
        }
    }
    ends.sort_unstable();
    let mut rest = ends.as_slice();
    while let Some((first, _)) = rest.first() {
        let together = rest.partition_point(|(deadline, _)| deadline.saturating_sub(*first) < WINDOW);
        if together > FEW_HOLDS {
            let last = rest[..together].iter().map(|(_, ended)| *ended).max().unwrap_or(0);
            let limit = first.saturating_add(WINDOW).saturating_add(bound.saturating_mul(1_000_000));
            findings.check(last <= limit, last, "", || {
                format!(
                    "{together} holds had their deadlines within one second from {} on. The last of them was over only by {}, but had to be by {}.",
                    history.time(*first),
                    history.time(last),
                    history.time(limit)
                )
            });
        }
        rest = &rest[together..];
    }
}

#[cfg(test)]
mod tests {
    use crate::{
        history::{Bounds, Change, ChangeKind, EndReason},
        history_builder::{HistoryBuilder, change, ended},
    };

    #[test]
    fn slow_mass_expiry_is_found() {
        let many = |last: u64| {
            let mut history = HistoryBuilder::default();
            history.bounds(Bounds { mass_expiry: Some(500), ..Bounds::default() });
            for token in 1..=150 {
                let of = |change: Change| Change { lease: format!("n/{token}"), ..change };
                history.committed(1, of(change(ChangeKind::Acquired, token, "a", token)));
                let at = if token == 150 { last } else { 1100 };
                history.committed(at, of(ended(ChangeKind::Expired, 1000 + token, "", token, "a", EndReason::Expired)));
            }
            history
        };
        many(2501).passes("L4");
        many(2502).fails("L4");
    }

    #[test]
    fn holds_with_unknown_deadlines_are_no_mass_expiry() {
        let mut history = HistoryBuilder::default();
        history.bounds(Bounds { mass_expiry: Some(500), ..Bounds::default() });
        for token in 1..=150 {
            let expiry = ended(ChangeKind::Expired, 1000 + token, "", token, "a", EndReason::Expired);
            history.committed(10_000 * token, Change { lease: format!("n/{token}"), ..expiry });
        }
        assert_eq!(history.find("L4").violated, 0);
    }
}
