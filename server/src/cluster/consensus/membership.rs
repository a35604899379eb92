//! The membership of the cluster: founding it, changing its members, handing over raft leadership, and comparing with
//! other replicas who is a member.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use openraft::{
    ChangeMembers,
    errors::{ClientWriteError, RaftError},
};
use tenure_proto::peer::v1 as pb;

use super::{
    ChangeMembersError, Consensus, RaftProgress, SnapshotWriter,
    snapshot::Snapshot,
    types::{Membership, SnapshotMeta, StoredMembership, TypeConfig, Vote, log_id},
    wire::{self, WireError},
};
use crate::{base::failpoint, cluster::peer::Node, storage::disk::run_blocking};

/// The number of entries that a learner may lack and still count as caught up. Under load it always lacks some, and it
/// will have them before its promotion is committed.
const MAX_LEARNER_LAG: u64 = 200;

impl RaftProgress {
    /// Returns how many entries a member lacks. `None`: this replica does not lead, or has no such follower.
    pub(crate) fn lag(&self, id: u64) -> Option<u64> {
        self.peers.get(&id).map(|peer| self.last_log_index.saturating_sub(peer.matched_index))
    }

    /// Tells whether a member has so much of the log that it can be a voter.
    pub(crate) fn is_caught_up(&self, id: u64) -> bool {
        self.lag(id).is_some_and(|lag| lag <= MAX_LEARNER_LAG)
    }
}

fn refused(error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> ChangeMembersError {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(_)) => ChangeMembersError::NotLeader,
        RaftError::APIError(error) => ChangeMembersError::Refused(error.to_string()),
        RaftError::Fatal(fatal) => ChangeMembersError::Refused(format!("this replica's Raft has stopped: {fatal}")),
    }
}

impl Consensus {
    /// Founds the cluster. Every replica in it must be empty.
    pub(crate) async fn initialize(&self, members: BTreeMap<u64, Node>) -> anyhow::Result<()> {
        self.inner.raft.initialize(members).await.map_err(|error| match error {
            RaftError::Fatal(fatal) => super::stopped(&fatal).into(),
            RaftError::APIError(error) => error.into(),
        })
    }

    /// Founds the cluster with a state. Every replica in it must be empty. The state becomes a snapshot, which the others
    /// receive like any replica that is behind.
    pub(crate) async fn initialize_with(
        &self,
        members: BTreeMap<u64, Node>,
        state: SnapshotWriter,
    ) -> anyhow::Result<()> {
        // No replica has the node id 0, so every raft leader of the new cluster comes after this one.
        let (first, vote) = (log_id(1, 0, 1), Vote::new_committed(1, 0));
        let membership = Membership::new(vec![members.keys().copied().collect()], members)?;
        let meta =
            SnapshotMeta { last_log_id: Some(first), last_membership: StoredMembership::new(Some(first), membership) };
        let snapshots = self.inner.snapshots.clone();
        let file = run_blocking(&**self.inner.snapshots.disk(), move || snapshots.write(&meta, state)).await??;
        let installed =
            self.inner.raft.install_full_snapshot(vote, Snapshot { meta: file.meta.clone(), snapshot: file });
        // This replica stands for election when it misses a raft leader, as after any start.
        installed.await.map(drop).map_err(|fatal| super::stopped(&fatal).into())
    }

    /// Adds a learner. Returns when the membership contains it, which is before the learner has caught up.
    pub(crate) async fn add_learner(&self, id: u64, node: Node) -> Result<(), ChangeMembersError> {
        match self.on_record(id) {
            None => self.inner.raft.add_learner(id, node, false).await.map(|_| ()).map_err(refused),
            Some(_) => self.update_node(id, node).await,
        }
    }

    /// Records new addresses of a member.
    pub(crate) async fn update_node(&self, id: u64, node: Node) -> Result<(), ChangeMembersError> {
        match self.on_record(id) {
            None => Err(ChangeMembersError::Refused(format!("node {id} is not a member"))),
            Some(known) if known == node => Ok(()),
            Some(known) if known.replica_id == node.replica_id => {
                self.change(ChangeMembers::SetNodes(BTreeMap::from([(id, node)]))).await
            }
            Some(_) => Err(ChangeMembersError::Refused(format!(
                "node {id} is a member with another data directory: remove it first"
            ))),
        }
    }

    fn on_record(&self, id: u64) -> Option<Node> {
        self.inner.leadership.borrow().nodes.get(&id).map(|member| member.node.clone())
    }

    /// Makes a learner a voter. Refused until the learner has caught up.
    pub(crate) async fn promote(&self, id: u64) -> Result<(), ChangeMembersError> {
        let member = self.inner.leadership.borrow().nodes.get(&id).map(|member| member.voter);
        match member {
            None => return Err(ChangeMembersError::Refused(format!("node {id} is not a member: add it first"))),
            Some(true) => return Ok(()),
            Some(false) => {}
        }
        let lag = self.progress().lag(id).ok_or(ChangeMembersError::NotLeader)?;
        if lag > MAX_LEARNER_LAG {
            return Err(ChangeMembersError::Refused(format!("node {id} is {lag} entries behind")));
        }
        self.change(ChangeMembers::AddVoterIds(BTreeSet::from([id]))).await
    }

    /// Removes a voter or a learner.
    pub(crate) async fn remove(&self, id: u64) -> Result<(), ChangeMembersError> {
        let member = self.inner.leadership.borrow().nodes.get(&id).map(|member| member.voter);
        match member {
            None => Ok(()),
            Some(true) => self.change(ChangeMembers::RemoveVoters(BTreeSet::from([id]))).await,
            Some(false) => self.change(ChangeMembers::RemoveNodes(BTreeSet::from([id]))).await,
        }
    }

    async fn change(&self, change: ChangeMembers<u64, Node>) -> Result<(), ChangeMembersError> {
        failpoint::pass("change_before_propose");
        self.inner.raft.change_membership(change, false).await.map_err(refused)?;
        failpoint::pass("change_after_commit");
        Ok(())
    }

    /// Hands raft leadership to the voter `to`, or to the one that has caught up furthest. Works on the raft leader
    /// only. Resolves when another replica leads, or fails after `within`.
    pub(crate) async fn transfer_leader(&self, to: Option<u64>, within: Duration) -> Result<u64, ChangeMembersError> {
        let me = self.inner.node_id;
        let mut leadership = self.leadership();
        let (leads, voters) = {
            let known = leadership.borrow();
            let voters: Vec<u64> =
                known.nodes.iter().filter(|(id, member)| member.voter && **id != me).map(|(id, _)| *id).collect();
            (known.raft_leader == Some(me), voters)
        };
        if !leads {
            return Err(ChangeMembersError::NotLeader);
        }
        let to = match to {
            Some(to) if to == me => return Ok(me),
            Some(to) if voters.contains(&to) => to,
            Some(to) => return Err(ChangeMembersError::Refused(format!("node {to} is not a voter"))),
            None => {
                let progress = self.progress();
                let best = voters.iter().filter_map(|id| progress.peers.get(id).map(|peer| (peer, *id)));
                // If several voters have caught up equally far, the one with the latest contact is chosen.
                let best = best.max_by_key(|(peer, _)| {
                    (peer.matched_index, std::cmp::Reverse(peer.last_contact_ms.unwrap_or(u64::MAX)))
                });
                best.map(|(_, id)| id)
                    .ok_or_else(|| ChangeMembersError::Refused("there is no other voter".to_owned()))?
            }
        };
        self.inner
            .raft
            .trigger()
            .transfer_leader(to)
            .await
            .map_err(|fatal| ChangeMembersError::Refused(fatal.to_string()))?;
        let other = leadership.wait_for(|known| known.raft_leader.is_some_and(|leader| leader != me));
        match tokio::time::timeout(within, other).await {
            Ok(Ok(known)) => Ok(known.raft_leader.unwrap_or(to)),
            Ok(Err(_)) => Err(ChangeMembersError::Refused("this replica is stopping".to_owned())),
            Err(_) => Err(ChangeMembersError::Refused(format!("node {to} has not taken over within {within:?}"))),
        }
    }

    /// Returns the newest committed membership that this replica has applied.
    pub(crate) fn committed_members(&self) -> pb::CommittedMembers {
        let membership = self.inner.committed_members.borrow();
        let replica_ids = membership.nodes().map(|(_, node)| node.replica_id.clone()).collect();
        pb::CommittedMembers { log_id: membership.log_id().as_ref().map(wire::log_id_to), replica_ids }
    }

    /// Takes note of the committed membership that another replica has applied. [`super::RaftLeadership::removed`]
    /// follows from it.
    ///
    /// # Errors
    /// The message contains an invalid log id.
    pub(crate) fn heard_members(&self, known: &pb::CommittedMembers) -> Result<(), WireError> {
        let Some(at) = known.log_id.as_ref().map(wire::log_id_from).transpose()? else { return Ok(()) };
        if !known.replica_ids.iter().any(|id| id == self.inner.identity.replica_id()) {
            self.inner.absent_at.send_if_modified(|newest| {
                let newer = Some(at) > *newest;
                if newer {
                    *newest = Some(at);
                }
                newer
            });
        }
        Ok(())
    }
}
