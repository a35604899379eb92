//! The connections of one client. Like etcd's Go client, it connects to every member in advance and sends each new call
//! or stream to the next member (gRPC's `round_robin` policy).

use std::{cell::Cell, net::IpAddr};

use futures::future::try_join_all;
use tonic::{Request, metadata::MetadataValue, transport::Channel};

use crate::connect::{self, Address};

/// Chooses the member for each call.
#[derive(Debug)]
pub(crate) struct Balancer {
    members: Vec<Address>,
    source: Option<IpAddr>,
    /// A connection to each member. Empty until [`Self::connect_all`].
    channels: Vec<Channel>,
    next: Cell<usize>,
    step: usize,
}

impl Balancer {
    /// Makes a balancer that connects on demand. Consecutive numbers spread clients evenly over the members, and over
    /// the survivors of a failure.
    pub(crate) fn new(members: Vec<Address>, number: usize, source: Option<IpAddr>) -> Self {
        let next = Cell::new(number % members.len());
        let step = 1 + number / members.len() % (members.len() - 1).max(1);
        Self { members, source, channels: Vec::new(), next, step }
    }

    /// Opens a connection to each member and keeps it.
    pub(crate) async fn connect_all(mut self) -> anyhow::Result<Self> {
        let connections = self.members.iter().map(|member| connect::channel_from(self.source, member));
        self.channels = try_join_all(connections).await?;
        Ok(self)
    }

    pub(super) fn member_count(&self) -> usize {
        self.members.len()
    }

    /// Returns a connection to the next member.
    pub(super) async fn pick(&self) -> anyhow::Result<Channel> {
        let member = self.next.replace((self.next.get() + self.step) % self.members.len());
        match self.channels.get(member) {
            Some(channel) => Ok(channel.clone()),
            None => connect::channel_from(self.source, &self.members[member]).await,
        }
    }
}

/// Makes a request. `require_leader` is Go's `WithRequireLeader`: a member without a Raft leader rejects the request,
/// and ends an open stream after three election timeouts.
pub(super) fn request<T>(message: T, require_leader: bool) -> Request<T> {
    let mut request = Request::new(message);
    if require_leader {
        request.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
    }
    request
}
