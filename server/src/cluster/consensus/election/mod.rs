//! Connects the [election policy](policy) to the clock, the disk, the peers and openraft.

mod early;
mod lag;
mod policy;
mod suspicion;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;

pub(super) use early::EarlyCampaigns;
pub(crate) use policy::{RaftRole, Role, Stall};
pub(super) use suspicion::{Rival, Support};

use self::policy::{Delay, ElectionPolicy, Observation};
use super::{log_store::LogStore, types::LeaderId};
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
    /// Wakes [`EarlyCampaigns`] when a connection of the leader has closed.
    closed: Arc<Notify>,
}

impl Election {
    pub(super) fn new(log: LogStore, peers: Peers, pauses: PauseDetector) -> Self {
        Self { policy: Arc::default(), log, peers, pauses, closed: Arc::default() }
    }

    pub(super) fn on_leader_contact(&self, leader: LeaderId) {
        let now = timer_now();
        self.policy.lock().on_leader_contact(leader, self.pauses.lag(now), now);
    }

    pub(super) fn on_transfer(&self) {
        self.policy.lock().on_transfer(timer_now());
    }

    pub(super) fn on_connection_opened(&self, leader: LeaderId) {
        self.policy.lock().on_connection_opened(leader);
    }

    pub(super) fn on_connection_closed(&self, leader: LeaderId) {
        self.policy.lock().on_connection_closed(leader, timer_now());
        self.closed.notify_one();
    }

    pub(super) fn on_rival(&self, leader: LeaderId, rival: Rival) -> Support {
        self.decide(|policy, seen| policy.on_rival(leader, rival, seen))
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
            lag: self.pauses.lag(now),
            sync: disk.last.max(disk.oldest),
            is_disk_hung: disk.is_hung(),
            since_vote: self.log.since_vote(),
        };
        decision(&mut self.policy.lock(), &seen)
    }
}
