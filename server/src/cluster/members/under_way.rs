//! The operations of several steps that have begun and not ended. Each raft leader finishes them, wherever their caller
//! or the raft leader before it has stopped.
//!
//! The log tells of a change of the voters, by its joint membership. That a learner is to become a voter is kept by the
//! learner itself, so that the log needs no other format.

use std::time::Duration;

use tenure_proto::peer::v1::SetRoleRequest;
use tokio::time::{sleep, timeout};

use super::{Members, MembershipError, POLL_INTERVAL};
use crate::cluster::peer::{Node, PeerError};

/// The time that a new member has to connect, and to store its role.
const SET_ROLE_TIMEOUT: Duration = Duration::from_secs(5);

impl Members {
    /// Describes the operations that are under way, as far as this replica knows.
    pub(crate) fn under_way(&self) -> Vec<String> {
        let known = self.consensus.leadership().current();
        let mut operations = Vec::new();
        for (&id, member) in known.nodes.iter() {
            if let Some(change) = known.voters.change_of(id) {
                operations.push(format!("node {id} {change}"));
            } else if !member.voter && self.was_added_to_vote(id) {
                operations.push(format!("node {id} is a learner, and becomes a voter when it is healthy"));
            }
            let is_own = id == self.consensus.node_id();
            let address = if is_own { self.advertise.peer.clone() } else { self.peers.address_of(id, &member.node) };
            if address != member.node.peer_address {
                operations.push(format!("node {id} is moving to {address}"));
            }
        }
        let transfer = self.consensus.transfer_under_way();
        operations.extend(transfer.map(|to| format!("Raft leadership is being handed to node {to}")));
        operations
    }

    /// Tells a replica that is being added whether it shall become a voter.
    pub(super) async fn set_role(&self, id: u64, node: &Node, becomes_voter: bool) -> Result<(), MembershipError> {
        let mut peer = self.peers.dial_patiently(id, node);
        let answer = peer.set_role(SetRoleRequest { becomes_voter });
        let why = match timeout(self.peers.patience(SET_ROLE_TIMEOUT), answer).await {
            Ok(Ok(_)) => return Ok(()),
            Ok(Err(status)) => PeerError::from(status).to_string(),
            Err(_) => "no response in time".to_owned(),
        };
        Err(MembershipError::NewReplicaUnreachable(format!(
            "node {id} at {} has not stored its role ({why}): check its address and its disk, and retry",
            node.peer_address
        )))
    }

    /// Finishes the changes that nobody else finishes, whenever this replica leads. Never returns.
    pub(super) async fn finish_changes(&self) {
        loop {
            sleep(POLL_INTERVAL).await;
            let known = self.consensus.leadership().current();
            if known.leading.is_none() {
                continue;
            }
            let result = if known.voters.are_changing() {
                self.turn_to_change().await.map(drop)
            } else if let Some(id) = self.learner_to_promote()
                && self.passes_examination(id).await
            {
                self.promote(id, || self.was_added_to_vote(id)).await
            } else {
                continue;
            };
            if let Err(error) = result {
                tracing::warn!(%error, "a membership change is not finished yet");
            }
        }
    }

    fn learner_to_promote(&self) -> Option<u64> {
        let nodes = self.consensus.leadership().current().nodes.clone();
        let is_learner = |id: &u64| nodes.get(id).is_some_and(|member| !member.voter);
        let healthy = self.progress_here()?.into_iter().filter(|member| member.problem.is_empty());
        healthy.map(|member| member.node_id).find(|id| is_learner(id) && self.was_added_to_vote(*id))
    }
}
