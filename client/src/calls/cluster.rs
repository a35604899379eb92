//! The calls that show and change the members of the cluster.

use tenure_proto::v1::{AddMemberRequest, RemoveMemberRequest, StatusRequest, TransferLeaderRequest};

use crate::{
    base::{
        convert,
        error::Error,
        info::{ClusterMember, ClusterStatus},
    },
    calls::client::Client,
    raw::client::RawClient,
};

impl Client {
    /// Returns the calls that show and change the members of the cluster.
    #[must_use]
    pub fn cluster(&self) -> Cluster {
        Cluster { raw: self.raw_calls().clone() }
    }
}

/// The calls that show and change the members of the cluster; made by [`Client::cluster`].
///
/// Changes are not sent twice: after [`Error::OutcomeUnknown`] look at [`Cluster::status`].
#[derive(Clone, Debug)]
pub struct Cluster {
    raw: RawClient,
}

impl Cluster {
    /// Returns the state of the cluster, as the answering replica knows it.
    ///
    /// # Errors
    /// The errors of every read: [`Error::NotApplied`] if nobody answered within the request timeout.
    pub async fn status(&self) -> Result<ClusterStatus, Error> {
        Ok(convert::cluster_status(self.raw.cluster_status(StatusRequest::default()).await?))
    }

    /// Adds an empty replica that listens for other replicas at `peer_address`, and returns all members. The replica
    /// becomes a voter when it has caught up, and the answer comes after that: the client needs a long
    /// [request timeout](crate::ClientBuilder::request_timeout).
    ///
    /// # Errors
    /// [`Error::Refused`] if the members forbid the change, [`Error::OutcomeUnknown`] if the answer was lost.
    pub async fn add_member(&self, node_id: u64, peer_address: &str) -> Result<Vec<ClusterMember>, Error> {
        let request = AddMemberRequest { node_id, peer_address: peer_address.to_owned(), learner_only: false };
        Ok(self.raw.add_member(request).await?.members.into_iter().map(convert::member).collect())
    }

    /// Removes a member, and returns the others. Its data directory can never join the cluster again.
    ///
    /// # Errors
    /// [`Error::Refused`] if the members forbid the change, [`Error::OutcomeUnknown`] if the answer was lost.
    pub async fn remove_member(&self, node_id: u64) -> Result<Vec<ClusterMember>, Error> {
        let members = self.raw.remove_member(RemoveMemberRequest { node_id }).await?.members;
        Ok(members.into_iter().map(convert::member).collect())
    }

    /// Hands raft leadership over to another voter, or to any that has caught up, and returns its node id.
    ///
    /// # Errors
    /// [`Error::Refused`] if that voter cannot lead, [`Error::OutcomeUnknown`] if the answer was lost.
    pub async fn transfer_raft_leader(&self, node_id: Option<u64>) -> Result<u64, Error> {
        let request = TransferLeaderRequest { node_id: node_id.unwrap_or_default() };
        Ok(self.raw.transfer_leader(request).await?.raft_leader_id)
    }
}
