//! The health of the members, and how much of the log each has. Only the raft leader knows this, so every other replica
//! asks it. `tenure cluster health`, the console, the metrics and the autopilot all show [`Members::progress_here`].

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::future::join;
use tenure_proto::peer::v1::{MemberProgress, ProgressRequest};

use super::{Members, health::Reports, vitals};
use crate::base::clock::Readings;

/// A member that was silent for longer counts as unreachable, where replicas are near each other.
const MAX_SILENCE: Duration = Duration::from_secs(1);
/// The time that the raft leader has to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(300);

/// The health of each member as this replica has seen it while it was raft leader, by node id.
pub(super) type HealthRecord = BTreeMap<u64, Seen>;

#[derive(Clone, Copy)]
pub(super) struct Seen {
    term: u64,
    health: Health,
    since: Readings,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Health {
    Healthy,
    Ill,
    Silent,
}

impl Members {
    /// Returns the progress that this replica knows as raft leader. `None`: another replica leads, or none.
    pub(crate) fn progress_here(&self) -> Option<Vec<MemberProgress>> {
        let (known, own_id) = (self.consensus.leadership().current(), self.consensus.node_id());
        if known.raft_leader != Some(own_id) {
            return None;
        }
        let (progress, now) = (self.consensus.progress(), self.clock.readings());
        let timing = self.peers.timing();
        let due_index = self.due_index();
        let (reports, unreachable) = (self.reports(), self.own_vitals().unreachable);
        let mut record = self.health.lock();
        // What this replica saw in an earlier term says nothing about the time since.
        record.retain(|id, seen| seen.term == known.term && known.nodes.contains_key(id));
        let members = known.nodes.iter().map(|(&id, member)| {
            let max_silence = timing.patience_with(id, MAX_SILENCE).as_millis();
            let silence = || self.describe_silence(id, &member.node.peer_address, &reports);
            let peer = progress.peers.get(&id).copied().unwrap_or_default();
            let is_silent = id != own_id && peer.last_contact_ms.is_none_or(|ms| u128::from(ms) > max_silence);
            let (health, problem) = if is_silent {
                // A member whose disk hangs refuses the log, and still tells why.
                let why = reports.problem_of(id).map(|why| format!(", and {why}")).unwrap_or_default();
                (Health::Silent, silence() + &why)
            } else if let Some(problem) = reports.problem_of(id) {
                (Health::Ill, problem)
            } else if unreachable.contains(&id) {
                (Health::Ill, silence())
            } else if id != own_id && !progress.is_caught_up(id, due_index) {
                (Health::Ill, format!("is {} entries behind", progress.lag(id).unwrap_or_default()))
            } else {
                (Health::Healthy, String::new())
            };
            let new = Seen { term: known.term, health, since: now };
            let seen = record.entry(id).or_insert(new);
            if seen.health != health {
                *seen = new;
            }
            MemberProgress {
                node_id: id,
                matched_index: if id == own_id { progress.last_log_index } else { peer.matched_index },
                reachable: health != Health::Silent,
                problem,
                unchanged_ms: now.elapsed_min(seen.since) / 1_000_000,
            }
        });
        Some(members.collect())
    }

    /// Says that a member does not answer, and names the link if the member is known to run.
    fn describe_silence(&self, id: u64, address: &str, reports: &Reports) -> String {
        let own_id = self.consensus.node_id();
        let sign_of_life = match reports.witness_of(id, own_id) {
            Some(other) if !reports.calls(own_id, id) => format!("node {other} reaches it"),
            _ if self.calls_one_way(id) => "its own calls arrive".to_owned(),
            _ => return "does not respond to the Raft leader".to_owned(),
        };
        format!(
            "does not respond to the Raft leader, although {sign_of_life}: let node {own_id} open new connections to \
             {address}"
        )
    }

    /// Returns the progress after every member has tried its disk and its links, so that no fault from before the call is missed.
    pub(crate) async fn examine_here(&self) -> Option<Vec<MemberProgress>> {
        let before = self.progress_here()?;
        let examine = |id| before.iter().any(|member| member.node_id == id && member.reachable);
        self.forget_connections();
        join(self.try_disk(), self.ask_others(examine)).await;
        self.progress_here()
    }

    /// Returns the progress that the raft leader knows, or finds when it examines the members. `None`: there is no raft
    /// leader, or it does not answer in time.
    pub(crate) async fn progress(&self, examine: bool) -> Option<Arc<[MemberProgress]>> {
        let mut leadership = self.consensus.leadership();
        let known = leadership.current();
        let id = known.raft_leader?;
        if id == self.consensus.node_id() {
            return if examine { self.examine_here().await } else { self.progress_here() }.map(Into::into);
        }
        let mut raft_leader = self.raft_leader.lock().to(&self.peers, id, &known.nodes.get(&id)?.node);
        let examination = 2 * u32::from(examine) * self.peers.patience(vitals::ANSWER_TIMEOUT);
        let patience = examination + self.peers.patience(ANSWER_TIMEOUT);
        let answer = tokio::select! {
            biased;
            answer = tokio::time::timeout(patience, raft_leader.progress(ProgressRequest { examine })) => answer.ok()?,
            _ = leadership.wait_for(|now| now.raft_leader != Some(id)) => return None,
        };
        Some(answer.ok()?.into_inner().members.into())
    }

    /// Returns the number of healthy voters beyond a majority, which is negative if they are none.
    pub(crate) fn failure_tolerance(&self, health: &[MemberProgress]) -> i64 {
        let nodes = self.consensus.leadership().current().nodes.clone();
        let voters = || health.iter().filter(|member| nodes.get(&member.node_id).is_some_and(|member| member.voter));
        voters().filter(|voter| voter.problem.is_empty()).count() as i64 - (voters().count() / 2 + 1) as i64
    }
}
