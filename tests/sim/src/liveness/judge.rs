//! Judges the probes and the health of a cluster by docs/reference/guarantees.md. Nothing here makes a request.

use std::{ops::Range, time::Duration};

use tenure_proto::v1::{Member, StatusResponse, member::Role};

use super::calls::Probe;
use crate::clock::nanoseconds;

/// A live candidate takes over.
pub(crate) const E2: &str = "candidate";
/// An observer is current.
pub(crate) const E3: &str = "observer";
/// A holder keeps its lease while answers come in time.
pub(crate) const L1: &str = "holder";
/// A majority that can talk goes on.
pub(crate) const L3: &str = "majority";
/// What an operator began is finished or undone.
pub(crate) const L4: &str = "finished";
/// Ready means that a call succeeds there.
pub(crate) const READINESS: &str = "readiness";
/// If health says that one failure is survived, any one voter may die.
pub(crate) const HEALTH: &str = "health";
/// A pause of all replicas causes no election.
pub(crate) const PAUSE_ELECTION: &str = "pause-election";
/// A pause does not count as time without serving.
pub(crate) const PAUSE_UNSERVED: &str = "pause-unserved";
/// A renewal that is under way at a pause of all replicas succeeds.
pub(crate) const PAUSE_RENEWAL: &str = "pause-renewal";
/// Connection resets cause no election while a quorum can still reach the raft leader.
pub(crate) const RESET_ELECTION: &str = "reset-election";
/// A raft leader whose process has died is replaced before the election timeout.
pub(crate) const QUICK_FAILOVER: &str = "quick-failover";

/// Returns the time within which a core with this round trip must serve.
pub(crate) fn bound(round_trip: Duration) -> u64 {
    nanoseconds(Duration::from_secs(10) + 20 * round_trip)
}

/// Tells whether one of these replicas has answered a write and a read in this time.
pub(super) fn has_served(probes: &[Probe], nodes: &[u64], time: Range<u64>) -> bool {
    let counts = |probe: &&Probe| probe.has_served && nodes.contains(&probe.node);
    probes.iter().filter(counts).any(|probe| probe.ended.is_some_and(|at| time.contains(&at)))
}

/// Returns the longest part of this time in which no replica has answered a write and a read.
pub(super) fn longest_outage(probes: &[Probe], time: Range<u64>) -> Duration {
    let answers = probes.iter().filter(|probe| probe.has_served).filter_map(|probe| probe.ended);
    let mut moments: Vec<u64> = answers.filter(|at| time.contains(at)).chain([time.start, time.end]).collect();
    moments.sort_unstable();
    Duration::from_nanos(moments.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or(0))
}

/// Says how the readiness of a replica was wrong in most of the probes that began in this time, if it was.
pub(super) fn wrong_readiness(probes: &[Probe], node: u64, time: &Range<u64>) -> Option<String> {
    let own: Vec<&Probe> = probes.iter().filter(|probe| probe.node == node && time.contains(&probe.begun)).collect();
    let wrong: Vec<&&Probe> = own.iter().filter(|probe| probe.is_ready != probe.has_served).collect();
    let how = if wrong.first()?.is_ready { "is ready, and serves no call" } else { "serves, and is not ready" };
    (2 * wrong.len() > own.len()).then(|| format!("n{node} {how} in {} of {} probes", wrong.len(), own.len()))
}

pub(crate) fn is_healthy(member: &Member) -> bool {
    member.health.as_ref().is_some_and(|health| health.problem.is_empty())
}

/// Returns the healthy voters, if `tenure cluster health` would say that the failure of one of them is survived.
pub(super) fn dispensable_voters(status: &StatusResponse) -> Option<Vec<u64>> {
    let voters = || status.members.iter().filter(|member| member.role() == Role::Voter);
    let healthy: Vec<u64> = voters().filter(|voter| is_healthy(voter)).map(|voter| voter.node_id).collect();
    (healthy.len() > voters().count() / 2 + 1).then_some(healthy)
}
