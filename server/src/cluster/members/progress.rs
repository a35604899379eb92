//! Progress of the members: how much of the log each has, and which of them answer. Only the raft leader knows this, so
//! every other replica asks it.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tenure_proto::peer::v1::{MemberProgress, ProgressRequest};

use super::Members;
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
    Behind,
    Silent,
}

impl Members {
    /// Returns the progress that this replica knows as raft leader. `None`: another replica leads, or none.
    pub(crate) fn progress_here(&self) -> Option<Vec<MemberProgress>> {
        let (known, own_id) = (self.consensus.leadership().borrow().clone(), self.consensus.node_id());
        if known.raft_leader != Some(own_id) {
            return None;
        }
        let (progress, now) = (self.consensus.progress(), self.clock.readings());
        let max_silence = self.peers.patience(MAX_SILENCE).as_millis();
        let mut record = self.health.lock();
        // What this replica saw in an earlier term says nothing about the time since.
        record.retain(|id, seen| seen.term == known.term && known.nodes.contains_key(id));
        let members = known.nodes.keys().map(|&id| {
            let peer = progress.peers.get(&id).copied().unwrap_or_default();
            let (health, problem) = if id == own_id {
                (Health::Healthy, String::new())
            } else if peer.last_contact_ms.is_none_or(|ms| u128::from(ms) > max_silence) {
                (Health::Silent, "does not answer the raft leader".to_owned())
            } else if peer.matched_index == 0 || !progress.is_caught_up(id) {
                (Health::Behind, format!("is {} entries behind", progress.lag(id).unwrap_or_default()))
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

    /// Returns the progress that the raft leader knows. `None`: there is no raft leader, or it does not answer in time.
    pub(crate) async fn progress(&self) -> Option<Arc<[MemberProgress]>> {
        if let Some(members) = self.progress_here() {
            return Some(members.into());
        }
        let known = self.consensus.leadership().borrow().clone();
        let id = known.raft_leader?;
        let mut raft_leader = self.raft_leader.lock().to(&self.peers, id, &known.nodes.get(&id)?.node);
        let answer = raft_leader.progress(ProgressRequest {});
        let answer = tokio::time::timeout(self.peers.patience(ANSWER_TIMEOUT), answer).await.ok()?;
        Some(answer.ok()?.into_inner().members.into())
    }
}
