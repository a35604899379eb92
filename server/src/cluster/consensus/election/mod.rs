//! Connects the [election policy](policy) to the clock, the disk, the peers and openraft.

mod policy;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use openraft::{async_runtime::WatchReceiver as _, metrics::RaftServerMetrics};
use parking_lot::Mutex;
use tokio::time::sleep;

pub(crate) use policy::{RaftRole, Role, Stall};

use self::policy::{Action, Delay, ElectionPolicy, Observation};
use super::{log_store::LogStore, state_machine::Raft, types::TypeConfig};
use crate::{
    base::{clock::timer_now, pause::PauseDetector},
    cluster::peer::Peers,
};

/// The election policy of this replica, with its inputs. Cheap to clone.
#[derive(Clone)]
pub(super) struct Election {
    policy: Arc<Mutex<ElectionPolicy>>,
    log: LogStore,
    peers: Peers,
    pauses: PauseDetector,
}

impl Election {
    pub(super) fn new(log: LogStore, peers: Peers, pauses: PauseDetector) -> Self {
        Self { policy: Arc::default(), log, peers, pauses }
    }

    pub(super) fn on_leader_contact(&self) {
        self.policy.lock().on_leader_contact(timer_now());
    }

    pub(super) fn on_transfer(&self) {
        self.policy.lock().on_transfer(timer_now());
    }

    pub(super) fn campaign_delay(&self) -> Option<Delay> {
        self.decide(ElectionPolicy::campaign_delay)
    }

    pub(super) fn role(&self, raft: RaftRole) -> Role {
        self.decide(|policy, seen| policy.role(raft, seen))
    }

    fn decide<T>(&self, decision: impl FnOnce(&mut ElectionPolicy, &Observation<'_>) -> T) -> T {
        let now = timer_now();
        let disk = self.log.access.state();
        let seen = Observation {
            now,
            timing: &self.peers.timing(),
            paused: self.pauses.paused(now),
            sync: disk.last.max(disk.oldest),
            is_disk_hung: disk.is_hung(),
            since_vote: self.log.since_vote(),
        };
        decision(&mut self.policy.lock(), &seen)
    }

    /// Campaigns whenever a silent raft leader refuses connections. Never returns.
    pub(super) async fn campaign_early(self, raft: Raft) {
        let current = || raft.server_metrics().borrow_watched().clone();
        let mut checked = current();
        loop {
            if self.log.has_voted_after(&checked.vote) {
                self.policy.lock().on_rival();
            }
            let timing = self.peers.timing();
            let action = self.policy.lock().next_action(timer_now(), &timing);
            match action {
                Action::Wait(time) => sleep(time).await,
                Action::CheckPort => {
                    checked = current();
                    if let Some(rank) = self.rank_if_leader_refuses(&checked).await {
                        self.policy.lock().on_port_refused(rank);
                    }
                }
                // A triggered election ignores this switch, so it is checked here.
                Action::Campaign if !raft.runtime_config().is_elect_enabled() => {}
                Action::Campaign => {
                    let raft_leader = checked.current_leader;
                    tracing::info!(raft_leader, "the process of the raft leader is gone: standing for election");
                    // This fails only if Raft has stopped, which `Consensus::failed` reports.
                    let _ = raft.trigger().elect(true).await;
                }
            }
        }
    }

    /// Returns this replica's position among the other voters, if it is one and the leader's port is closed.
    async fn rank_if_leader_refuses(&self, known: &RaftServerMetrics<TypeConfig>) -> Option<u32> {
        let leader = known.current_leader?;
        let members = known.membership_config.membership();
        let rank = members.voter_ids().filter(|id| *id != leader).position(|id| id == known.id)?;
        let is_refused = self.peers.is_refused_by(leader, members.get_node(&leader)?).await;
        if is_refused { u32::try_from(rank).ok() } else { None }
    }
}
