//! The membership of the cluster: founding it, changing its members, handing over raft leadership, and comparing with
//! other replicas who is a member.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use openraft::{
    ChangeMembers, EntryPayload, Precondition,
    errors::{ClientWriteError, RaftError},
};
use tenure_proto::peer::v1 as pb;

use super::{
    ChangeMembersError, Consensus, RaftProgress, SnapshotWriter, Voters, leadership,
    snapshot::Snapshot,
    types::{Membership, SnapshotMeta, StoredMembership, TypeConfig, Vote, log_id},
    wire::{self, WireError},
};
use crate::{base::failpoint, cluster::peer::Node, storage::disk::run_blocking};

/// The number of entries that a member may lack, however old they are. Under load it always lacks some.
const MAX_LAG: u64 = 200;

impl RaftProgress {
    /// Returns how many entries a member lacks. `None`: this replica does not lead, or has no such follower.
    pub(crate) fn lag(&self, id: u64) -> Option<u64> {
        self.peers.get(&id).map(|peer| self.last_log_index.saturating_sub(peer.matched_index))
    }

    /// Tells whether a member lacks only a few entries, or only those after the index that is `due` by now.
    pub(crate) fn is_caught_up(&self, id: u64, due: u64) -> bool {
        let matched = self.peers.get(&id).map_or(0, |peer| peer.matched_index);
        matched > 0 && matched >= due.min(self.last_log_index.saturating_sub(MAX_LAG))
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
        self.inner.leadership.current().nodes.get(&id).map(|member| member.node.clone())
    }

    /// Makes a learner a voter.
    pub(crate) async fn promote(&self, id: u64) -> Result<(), ChangeMembersError> {
        let member = self.inner.leadership.current().nodes.get(&id).map(|member| member.voter);
        match member {
            None => return Err(ChangeMembersError::Refused(format!("node {id} is not a member: add it first"))),
            Some(true) => return Ok(()),
            Some(false) => {}
        }
        self.change(ChangeMembers::AddVoterIds(BTreeSet::from([id]))).await
    }

    /// Removes a voter or a learner.
    pub(crate) async fn remove(&self, id: u64) -> Result<(), ChangeMembersError> {
        let member = self.inner.leadership.current().nodes.get(&id).map(|member| member.voter);
        match member {
            None => Ok(()),
            Some(true) => self.change(ChangeMembers::RemoveVoters(BTreeSet::from([id]))).await,
            Some(false) => self.change(ChangeMembers::RemoveNodes(BTreeSet::from([id]))).await,
        }
    }

    /// Waits until the last change of the members is complete, and makes its second step if nobody has. That step
    /// belongs to the future of the first one, which may have been dropped, or have ended with its raft leader.
    pub(crate) async fn finish_change(&self) -> Result<(), ChangeMembersError> {
        let (mut leadership, mut applied) = (self.leadership(), self.inner.committed_members.clone());
        loop {
            let known = leadership.mark_seen();
            known.leading.ok_or(ChangeMembersError::NotLeader)?;
            let newest =
                super::read_state(&self.inner.raft, |state| Arc::clone(state.membership_state.effective())).await;
            let newest = newest.map_err(|fatal| refused(RaftError::Fatal(fatal)))?;
            let is_applied = applied.borrow_and_update().log_id() == newest.log_id();
            let voters = Voters::new(newest.membership().get_joint_config());
            // bug_joint_membership_stays: a change of the voters is taken for one step.
            if is_applied && voters.are_changing() && !tenure_lease::bug!("bug_joint_membership_stays") {
                tracing::warn!("finishing a change of the voters that was interrupted");
                // A change without a difference leaves only the new voters.
                self.change(ChangeMembers::AddVoterIds(BTreeSet::new())).await?;
            } else if is_applied && known.voters == voters && *known.nodes == leadership::nodes(&newest) {
                return Ok(());
            } else {
                let changed = tokio::select! {
                    biased;
                    changed = leadership.changed() => changed,
                    changed = applied.changed() => changed,
                };
                changed.map_err(|_| ChangeMembersError::NotLeader)?;
            }
        }
    }

    /// Commits an entry without commands, and returns its index.
    pub(crate) async fn commit_blank(&self) -> Result<u64, ChangeMembersError> {
        self.inner.raft.write_blank().await.map(|written| written.log_id.index()).map_err(refused)
    }

    /// Returns the voter to which the raft leader of the present term hands over.
    pub(crate) fn transfer_under_way(&self) -> Option<u64> {
        let (term, to) = (*self.inner.transfer.lock())?;
        (term == self.inner.leadership.current().term).then_some(to)
    }

    async fn change(&self, change: ChangeMembers<u64, Node>) -> Result<(), ChangeMembersError> {
        failpoint::pass("change_before_propose");
        self.enter_joint_consensus(&change).await?;
        self.inner.raft.change_membership(change, false).await.map_err(refused)?;
        failpoint::pass("change_after_commit");
        Ok(())
    }

    /// Commits the joint membership of a change of the voters. openraft would add or remove one voter in a single step,
    /// but `cluster status` and the health check recognise a change in progress by its two voter sets.
    async fn enter_joint_consensus(&self, change: &ChangeMembers<u64, Node>) -> Result<(), ChangeMembersError> {
        let raft = &self.inner.raft;
        let current = super::read_state(raft, |state| Arc::clone(state.membership_state.effective())).await;
        let current = current.map_err(|fatal| refused(RaftError::Fatal(fatal)))?;
        let [old] = &current.membership().get_joint_config()[..] else { return Ok(()) };
        let new = match change {
            ChangeMembers::AddVoterIds(ids) => old | ids,
            ChangeMembers::RemoveVoters(ids) => old - ids,
            _ => return Ok(()),
        };
        // openraft rejects the removal of the last voter in the next step.
        if new == *old || new.is_empty() {
            return Ok(());
        }
        let nodes: BTreeMap<u64, Node> = current.nodes().map(|(id, node)| (*id, node.clone())).collect();
        let joint = Membership::new(vec![old.clone(), new], nodes);
        let joint = joint.map_err(|error| ChangeMembersError::Refused(error.to_string()))?;
        let unchanged = Precondition::LastMembershipLogId { last_membership_log_id: *current.log_id() };
        raft.append_membership(joint, EntryPayload::Blank, [unchanged]).await.map(drop).map_err(refused)
    }

    /// Hands raft leadership to the voter `to`, or to the one that has caught up furthest. Works on the raft leader
    /// only. Resolves when another replica leads, or fails after `within`.
    pub(crate) async fn transfer_leader(&self, to: Option<u64>, within: Duration) -> Result<u64, ChangeMembersError> {
        let me = self.inner.node_id;
        let mut leadership = self.leadership();
        let known = leadership.current();
        let voters: Vec<u64> =
            known.nodes.iter().filter(|(id, member)| member.voter && **id != me).map(|(id, _)| *id).collect();
        if known.raft_leader != Some(me) {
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
        *self.inner.transfer.lock() = Some((leadership.current().term, to));
        self.inner.election.on_transfer();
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

    /// Tells whether this replica has heard neither that it is a member, by a committed entry, nor that it was removed.
    pub(crate) fn is_unconfirmed(&self) -> bool {
        let is_member = self.committed_members().replica_ids.iter().any(|id| id == self.inner.identity.replica_id());
        !is_member && !self.inner.leadership.current().removed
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
