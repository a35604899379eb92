//! The autopilot: the raft leader promotes learners that are stable, and removes dead voters that were replaced.
//! With or without it, a raft leader logs the health of the members, and hands over if a slow disk holds it up.
//!
//! Each decision follows from the members and their health alone, so the next raft leader goes on where this one stops.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use tenure_proto::peer::v1::{MemberProgress, change_members_request::Change};
use tokio::sync::watch;

use super::{Members, POLL_INTERVAL, request};
use crate::{
    cluster::consensus::{Member, RaftLeadership},
    config::{AutopilotSettings, Operations},
};

/// The time after a failed change before the next attempt.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// The age of a sync at which a raft leader hands over.
const HAND_OVER_AFTER: Duration = Duration::from_secs(2);
/// The milliseconds that a member must be healthy, or not, before that is logged.
const LOG_AFTER_MS: u64 = 2_000;

impl Members {
    /// Does the work of a raft leader for which nobody asks. Never returns.
    pub(crate) async fn look_after_members(self, operations: watch::Receiver<Operations>) {
        futures::future::join(self.follow_health(operations), self.finish_changes()).await;
    }

    /// Follows the health of the members while this replica leads, and acts on it if the autopilot is on. Never returns.
    async fn follow_health(&self, operations: watch::Receiver<Operations>) {
        let mut logged = BTreeSet::new();
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let Some(mut health) = self.progress_here() else { continue };
            log_changes(&mut logged, &health);
            self.hand_over_if_held_up().await;
            let Some(rules) = operations.borrow().autopilot else { continue };
            let RaftLeadership { nodes: members, voters, .. } = &*self.consensus.leadership().current();
            if voters.are_changing() {
                continue;
            }
            let is_voter = |id| members.get(&id).is_some_and(|member| member.voter);
            health.retain(|member| is_voter(member.node_id) || self.stays_learner(member.node_id) != Some(true));
            let Some(change) = next_change(&rules, members, &health) else { continue };
            if let Change::Promote(id) = change
                && !self.passes_examination(id).await
            {
                continue;
            }
            tracing::warn!(?change, "the autopilot is changing the membership");
            if let Err(error) = self.change(request(change)).await {
                tracing::warn!(%error, "the autopilot could not change the membership, and will retry");
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }

    /// Tells whether a member is healthy over new connections too. Its usual health may rest on one that is seconds old,
    /// and a voter that only old connections reach can stop a cluster that works.
    pub(super) async fn passes_examination(&self, id: u64) -> bool {
        let health = self.examine_here().await.unwrap_or_default();
        health.iter().any(|member| member.node_id == id && member.problem.is_empty())
    }

    /// Hands raft leadership over if a slow disk holds this replica up, and would not hold up another voter.
    async fn hand_over_if_held_up(&self) {
        let own_id = self.consensus.node_id();
        let is_held_up = || self.consensus.disk().0.recent >= HAND_OVER_AFTER || self.reports().needs_slow_disk(own_id);
        // bug_hung_leader_stays: a raft leader does not hand over either.
        if !is_held_up() || tenure_lease::bug!("bug_hung_leader_stays") {
            return;
        }
        // A disk shows that it is slow only while it syncs.
        self.examine_here().await;
        if let Some(to) = self.reports().successor_of(own_id).filter(|_| is_held_up()) {
            tracing::error!(
                to,
                "a disk that this replica needs for a commit is unresponsive: handing over Raft leadership"
            );
            if let Err(error) = self.change(request(Change::TransferTo(to))).await {
                tracing::debug!(%error, "this replica has not seen another replica take over");
            }
        }
    }
}

/// Logs the members whose health has changed for more than a moment. `logged` has those that the log calls not healthy.
fn log_changes(logged: &mut BTreeSet<u64>, health: &[MemberProgress]) {
    logged.retain(|id| health.iter().any(|member| member.node_id == *id));
    for MemberProgress { node_id, problem, .. } in health.iter().filter(|member| member.unchanged_ms >= LOG_AFTER_MS) {
        if problem.is_empty() && logged.remove(node_id) {
            tracing::info!("node {node_id} is healthy again");
        } else if !problem.is_empty() && logged.insert(*node_id) {
            tracing::warn!("node {node_id} is not healthy: it {problem}");
        }
    }
}

fn next_change(
    rules: &AutopilotSettings,
    members: &BTreeMap<u64, Member>,
    health: &[MemberProgress],
) -> Option<Change> {
    let (voters, learners): (Vec<_>, Vec<_>) =
        health.iter().partition(|member| members.get(&member.node_id).is_some_and(|member| member.voter));
    let lasts = |member: &MemberProgress, time| Duration::from_millis(member.unchanged_ms) >= time;
    // An even number means that a replacement has become a voter. Without one voter of an even number, the cluster
    // survives as many failures as with it.
    if voters.len().is_multiple_of(2)
        && voters.len() > rules.min_voters
        && let Some(dead) = voters.iter().find(|voter| !voter.reachable && lasts(voter, rules.dead_after))
    {
        return Some(Change::Remove(dead.node_id));
    }
    let stable = learners.iter().find(|learner| learner.problem.is_empty() && lasts(learner, rules.stable_for));
    stable.map(|learner| Change::Promote(learner.node_id))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Decides for the members that the letters stand for: `v` is a healthy voter, `D` a dead one, `d` one that is silent
    /// for a short time, `L` a stable learner, `l` one that is healthy for a short time, and `b` one that is behind.
    fn decide(letters: &str, min_voters: usize) -> Option<Change> {
        let second = Duration::from_secs(1);
        let (mut members, mut health) = (BTreeMap::new(), Vec::new());
        for (node_id, letter) in (1..).zip(letters.chars()) {
            members.insert(node_id, Member { voter: "vDd".contains(letter), ..Member::default() });
            health.push(MemberProgress {
                node_id,
                matched_index: 1,
                reachable: !"Dd".contains(letter),
                problem: if "Ddb".contains(letter) { "ill".into() } else { String::new() },
                unchanged_ms: if "dl".contains(letter) { 999 } else { 1_000 },
            });
        }
        next_change(&AutopilotSettings { stable_for: second, dead_after: second, min_voters }, &members, &health)
    }

    #[test]
    fn dead_voter_is_removed_only_after_a_stable_learner_has_replaced_it() {
        for waits in ["vvv", "vvD", "vvDl", "vvDb", "vvdv", "vvvvD", "vvvDD"] {
            assert_eq!(decide(waits, 3), None, "{waits}");
        }
        assert_eq!(decide("vvDL", 3), Some(Change::Promote(4)));
        assert_eq!(decide("vvDv", 3), Some(Change::Remove(3)));
        assert_eq!(decide("vvDvL", 3), Some(Change::Remove(3)));
        assert_eq!(decide("vvDv", 4), None, "fewer than min_voters would be left");
    }
}
