//! The raft leadership as far as this replica can know it, derived from openraft's metrics, the applied log, and the
//! election policy.
//!
//! Safety does not rest on it: an entry takes effect only under the leader id that it carries.

use std::{collections::BTreeMap, sync::Arc};

use openraft::{
    ServerState,
    alias::WatchReceiverOf,
    async_runtime::{Instant as _, WatchReceiver as _},
    metrics::RaftServerMetrics,
};
use tenure_lease::RaftLeaderId;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{
    election::{Election, RaftRole, Role, Stall},
    log_store::position,
    own_membership::OwnMembership,
    state_machine::Raft,
    types::{LogId, StoredMembership, TypeConfig},
    voters::Voters,
};
use crate::{
    cluster::peer::{Node, Peers},
    storage::log::LogPosition,
};

type ServerMetrics = RaftServerMetrics<TypeConfig>;

/// The raft leadership as this replica knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RaftLeadership {
    pub(crate) term: u64,
    /// The node id of the raft leader. `None` while there is none, or while it has lost its quorum.
    pub(crate) raft_leader: Option<u64>,
    /// The leader id under which this replica may stamp and propose entries. It is set while this replica is the raft
    /// leader AND has applied the blank entry of its term.
    pub(crate) leading: Option<RaftLeaderId>,
    /// The reason for which this replica does not lead although it was elected, or follows nobody.
    pub(crate) stall: Option<Stall>,
    /// The voters and learners, by node id.
    pub(crate) nodes: Arc<BTreeMap<u64, Member>>,
    pub(crate) voters: Voters,
    /// The log entry that set `nodes` and `voters`.
    pub(crate) members_at: Option<LogPosition>,
    /// True if the membership lists this replica itself, and not a former member with its node id.
    pub(crate) may_lead: bool,
    /// True if this replica was a member and is none any more, for good. It then has nothing to say about the
    /// cluster.
    pub(crate) removed: bool,
    /// The number of times that this replica has found a raft leader, after another one or after none.
    pub(crate) changes: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Member {
    pub(crate) node: Node,
    pub(crate) voter: bool,
}

/// Watches everything on which [`RaftLeadership`] depends.
pub(super) struct LeadershipMonitor {
    pub(super) raft: Raft,
    pub(super) node_id: u64,
    pub(super) applied_leader: watch::Receiver<RaftLeaderId>,
    pub(super) election: Election,
    pub(super) peers: Peers,
    pub(super) own_membership: OwnMembership,
    /// The newest membership that this replica has applied.
    pub(super) committed_members: watch::Receiver<StoredMembership>,
    /// The position of the newest committed membership without this replica, according to other replicas.
    pub(super) absent_at: watch::Receiver<Option<LogId>>,
    pub(super) leadership_tx: watch::Sender<Arc<RaftLeadership>>,
}

impl LeadershipMonitor {
    /// Publishes every change until `stopping` is cancelled or Raft stops by itself.
    pub(super) async fn run(mut self, stopping: CancellationToken) {
        let mut server = self.raft.server_metrics();
        let mut applied_leader = self.applied_leader.clone();
        let mut absent_at = self.absent_at.clone();
        loop {
            let seen = server.borrow_and_update().clone();
            self.publish(&seen);
            // Neither silence nor its end is an event, so a timer is needed to notice them.
            let timing = self.peers.timing();
            let has_leader = self.leadership_tx.borrow().raft_leader.is_some();
            let interval = if has_leader { timing.quorum_silence() / 2 } else { timing.heartbeat_answers() };
            let alive = tokio::select! {
                biased;
                () = stopping.cancelled() => false,
                is_running = next_change(&mut server, &seen) => is_running,
                changed = applied_leader.changed() => changed.is_ok(),
                Ok(()) = absent_at.changed() => true,
                () = tokio::time::sleep(interval) => true,
            };
            if !alive {
                self.leadership_tx.send_modify(|known| {
                    let known = Arc::make_mut(known);
                    known.raft_leader = None;
                    known.leading = None;
                });
                return;
            }
        }
    }

    fn publish(&mut self, server: &ServerMetrics) {
        let mut new = self.observe(server);
        self.leadership_tx.send_if_modified(|known| {
            new.changes = known.changes + u64::from(new.raft_leader.is_some() && new.raft_leader != known.raft_leader);
            let changed = **known != new;
            if known.may_lead != new.may_lead {
                self.raft.runtime_config().elect(new.may_lead);
            }
            if known.stall != new.stall {
                // A raft leader that cannot write must let the others elect, even if they still answer it.
                self.raft.runtime_config().heartbeat(new.stall != Some(Stall::HungDisk));
            }
            if known.raft_leader != new.raft_leader {
                tracing::info!(
                    term = new.term,
                    raft_leader = new.raft_leader,
                    stall = new.stall.map(tracing::field::debug),
                    "Raft leader changed"
                );
            }
            if changed {
                *known = Arc::new(new);
            }
            changed
        });
    }

    fn observe(&mut self, server: &ServerMetrics) -> RaftLeadership {
        let leader_id = *server.vote.leader_id();
        let nodes = {
            let known = self.leadership_tx.borrow();
            let now = nodes(&server.membership_config);
            if *known.nodes == now { Arc::clone(&known.nodes) } else { Arc::new(now) }
        };
        let removed = self.leadership_tx.borrow().removed || self.is_removed(&server.membership_config);
        let voters = Voters::new(server.membership_config.membership().get_joint_config());
        let latest = &server.membership_config;
        let mut leadership = RaftLeadership {
            term: leader_id.term,
            nodes,
            voters,
            members_at: latest.log_id().as_ref().map(position),
            // A removed replica cannot win an election, and would only disturb the members.
            may_lead: !removed && self.own_membership.may_lead(latest, &server.committed_membership_config),
            removed,
            ..Default::default()
        };
        if removed {
            return leadership;
        }
        match self.election.role(self.raft_role(server, &leadership.voters)) {
            Role::SteppedDown(stall) => leadership.stall = Some(stall),
            Role::Follower { leader } => leadership.raft_leader = leader,
            Role::Leader => {
                let me = RaftLeaderId { term: leader_id.term, node: leader_id.node_id };
                leadership.raft_leader = Some(self.node_id);
                let has_applied_own_entry = *self.applied_leader.borrow() == me;
                leadership.leading = (has_applied_own_entry && leadership.may_lead).then_some(me);
            }
        }
        leadership
    }

    fn raft_role(&self, server: &ServerMetrics, voters: &Voters) -> RaftRole {
        if server.state != ServerState::Leader {
            RaftRole::Follower { leader: server.current_leader.filter(|id| *id != self.node_id) }
        } else if voters.is_quorum(|id| id == self.node_id) {
            RaftRole::SoleVoter
        } else {
            let acked = self.raft.data_metrics().borrow_watched().last_quorum_acked;
            let quorum_silence = acked.map(|at| at.elapsed());
            RaftRole::Leader { term: server.vote.leader_id().term, quorum_silence }
        }
    }

    fn is_removed(&mut self, logged: &StoredMembership) -> bool {
        self.own_membership.note_logged(logged);
        let applied = self.own_membership.absent_at(&self.committed_members.borrow());
        self.own_membership.was_removed(applied.max(*self.absent_at.borrow()))
    }
}

/// Waits for another vote, role or membership than `seen`. Returns false if Raft has stopped.
async fn next_change(server: &mut WatchReceiverOf<TypeConfig, ServerMetrics>, seen: &ServerMetrics) -> bool {
    // The metrics also have the time of the last append, so most of their changes mean nothing here.
    let key = |it: &ServerMetrics| {
        let memberships = [&it.membership_config, &it.committed_membership_config].map(|members| *members.log_id());
        (it.vote, it.state, it.current_leader, memberships)
    };
    while server.changed().await.is_ok() {
        if key(&server.borrow_watched()) != key(seen) {
            return true;
        }
    }
    false
}

pub(super) fn nodes(membership: &StoredMembership) -> BTreeMap<u64, Member> {
    let voters: Vec<u64> = membership.voter_ids().collect();
    membership.nodes().map(|(id, node)| (*id, Member { node: node.clone(), voter: voters.contains(id) })).collect()
}
