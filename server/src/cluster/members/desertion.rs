//! Decides when a replica stops following a raft leader that cannot serve it.
//!
//! Raft needs only the raft leader's own connections, and only the old ones. Clients need more: a follower must call the
//! raft leader, and that must be able to open connections. So a raft leader can keep its place although a majority that
//! could go on by itself serves nobody. The members of such a majority then refuse all voters that could not serve
//! them, and elect one that can.
//!
//! **Invariant**: a replica refuses nobody unless it is linked both ways to a quorum of which none has served for a
//! while. So no cluster is disturbed that works, and no raft leader is deserted without a possible successor.

use std::{collections::BTreeSet, time::Duration};

use super::{Members, health::Reports};

/// The time without serving after which a replica counts as stranded. An ordinary failover is over by then.
pub(super) const STRANDED_AFTER: Duration = Duration::from_secs(3);

impl Members {
    /// Makes Raft refuse the voters that are unfit to lead this replica, according to the vitals.
    pub(super) fn desert_unfit_leaders(&self) {
        let own_id = self.consensus.node_id();
        let known = self.consensus.leadership().current();
        let voters = known.nodes.iter().filter(|(_, member)| member.voter).map(|(id, _)| *id);
        let unfit = self.reports().unfit_to_lead(own_id, voters);
        let before = self.consensus.refuse_as_leaders(unfit.clone());
        if let Some(id) = known.raft_leader.filter(|id| unfit.contains(id) && !before.contains(id)) {
            tracing::warn!(
                raft_leader = id,
                address = known.nodes.get(&id).map(|member| &member.node.peer_address),
                "a quorum of replicas cannot serve clients, because new connections to or from the Raft leader fail: \
                 electing a new Raft leader. `tenure cluster health` shows the link to repair"
            );
        }
    }
}

impl Reports {
    /// Returns those of the `voters` that the member `id` must neither follow nor elect.
    fn unfit_to_lead(&self, id: u64, voters: impl Iterator<Item = u64>) -> BTreeSet<u64> {
        let is_stranded = |other: u64| {
            !self.has_slow_disk(other)
                && self.members.get(&other).is_some_and(|report| {
                    report.is_voter && Duration::from_millis(report.vitals.unserved_ms) >= STRANDED_AFTER
                })
        };
        let is_linked = |other: u64| self.calls(id, other) && self.calls(other, id);
        let has_successor = is_stranded(id) && self.voters.is_quorum(|other| is_linked(other) && is_stranded(other));
        if !has_successor || tenure_lease::bug!("bug_follows_unreachable_leader") {
            return BTreeSet::new();
        }
        // bug_heartbeats_without_quorum: nothing makes a follower leave a raft leader that has lost its majority.
        let calls_quorum = |other: u64| {
            self.voters.is_quorum(|third| self.calls(other, third))
                || tenure_lease::bug!("bug_heartbeats_without_quorum")
        };
        voters.filter(|other| !(is_linked(*other) && calls_quorum(*other))).collect()
    }
}

#[cfg(test)]
mod tests {
    use tenure_proto::peer::v1::Vitals;

    use super::super::health::tests::of;

    #[test]
    fn voter_is_refused_only_by_a_linked_majority_of_which_none_serves() {
        let stranded =
            |misses: &[u64]| Vitals { unserved_ms: 3_000, unreachable: misses.to_vec(), ..Vitals::default() };
        let unfit = |second: Vitals| Vec::from_iter(of([stranded(&[3]), second]).unfit_to_lead(1, 1..=3));
        assert_eq!(unfit(stranded(&[3])), [3]);
        assert_eq!(unfit(Vitals { unserved_ms: 2_999, ..stranded(&[]) }), [0; 0], "the other one serves");
        assert_eq!(unfit(stranded(&[1, 3])), [0; 0], "the other one cannot call back");
        assert_eq!(unfit(Vitals { oldest_sync_ms: 1_000, ..stranded(&[3]) }), [0; 0], "the other one cannot commit");
        assert!(of([stranded(&[]), stranded(&[]), stranded(&[])]).unfit_to_lead(1, 1..=3).is_empty());
    }
}
