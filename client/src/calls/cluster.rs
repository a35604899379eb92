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
    /// Returns the API for viewing and changing the cluster's membership.
    #[must_use]
    pub fn cluster(&self) -> Cluster {
        Cluster { raw: self.raw_calls().clone() }
    }
}

/// The API for viewing and changing the cluster's membership, returned by [`Client::cluster`].
///
/// Changes are never sent twice. After [`Error::OutcomeUnknown`], check [`Cluster::status`].
#[derive(Clone, Debug)]
pub struct Cluster {
    raw: RawClient,
}

impl Cluster {
    /// Returns the state of the cluster, as seen by the responding replica.
    ///
    /// # Errors
    /// The [errors common to all reads](crate#errors), such as [`Error::NotApplied`] if no replica responds within the
    /// request timeout.
    pub async fn status(&self) -> Result<ClusterStatus, Error> {
        Ok(convert::cluster_status(self.raw.cluster_status(StatusRequest::default()).await?))
    }

    /// Adds an empty replica whose peer port is at `peer_address`, and returns all members. The replica becomes a voter
    /// once it has caught up. The call returns only then, so the client needs a long
    /// [request timeout](crate::ClientBuilder::request_timeout).
    ///
    /// # Errors
    /// [`Error::Refused`] if the current membership does not allow the change, and [`Error::OutcomeUnknown`] if the
    /// response was lost.
    pub async fn add_member(&self, node_id: u64, peer_address: &str) -> Result<Vec<ClusterMember>, Error> {
        let request = AddMemberRequest { node_id, peer_address: peer_address.to_owned(), learner_only: false };
        Ok(self.raw.add_member(request).await?.members.into_iter().map(convert::member).collect())
    }

    /// Removes a member, and returns the remaining members. Its data directory can never join the cluster again.
    ///
    /// # Errors
    /// [`Error::Refused`] if the current membership does not allow the change, and [`Error::OutcomeUnknown`] if the
    /// response was lost.
    pub async fn remove_member(&self, node_id: u64) -> Result<Vec<ClusterMember>, Error> {
        let members = self.raw.remove_member(RemoveMemberRequest { node_id }).await?.members;
        Ok(members.into_iter().map(convert::member).collect())
    }

    /// Transfers Raft leadership to the voter with this node id, and returns the new Raft leader's node id. With
    /// `None`, the cluster chooses a voter that has caught up.
    ///
    /// # Errors
    /// [`Error::Refused`] if that voter cannot become the Raft leader, with the reason `MEMBER_NOT_FOUND` if no member
    /// has this node id. [`Error::OutcomeUnknown`] if the response was lost.
    pub async fn transfer_raft_leader(&self, node_id: Option<u64>) -> Result<u64, Error> {
        let request = TransferLeaderRequest { node_id: node_id.unwrap_or_default() };
        Ok(self.raw.transfer_leader(request).await?.raft_leader_id)
    }
}
