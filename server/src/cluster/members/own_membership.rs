//! The membership of this replica itself: whether the cluster has removed it, and the addresses that the cluster has on
//! record for it.

use std::time::Duration;

use futures::{
    StreamExt as _,
    future::{join, join_all},
};
use tenure_proto::peer::v1::{MemberNode, change_members_request::Change};
use tokio_stream::wrappers::WatchStream;
use tokio_util::sync::CancellationToken;

use super::{Members, POLL_INTERVAL, POLLS_PER_LOG_LINE, RAFT_LEADER_TIMEOUT};
use crate::cluster::peer::{Node, PeerError};

/// The time that another replica has to say which members it knows.
const COMPARE_TIMEOUT: Duration = Duration::from_secs(2);

impl Members {
    /// Tells another replica which members this one knows, and learns which ones that replica knows.
    pub(super) async fn compare_members(&self, id: u64, node: &Node) {
        let mut peer = self.peers.dial(id, node);
        let answer = peer.compare_members(self.consensus.committed_members());
        match tokio::time::timeout(self.peers.patience(COMPARE_TIMEOUT), answer).await {
            Ok(Ok(known)) => {
                if let Err(error) = self.consensus.heard_members(known.get_ref()) {
                    tracing::debug!(peer = id, %error, "a peer sent members that cannot be read");
                }
            }
            Ok(Err(status)) => {
                tracing::debug!(peer = id, error = %PeerError::from(status), "the members were not compared");
            }
            Err(_) => tracing::debug!(peer = id, "the members were not compared: no answer in time"),
        }
    }

    /// Asks the other replicas whether this one is still a member, whenever it misses a raft leader for longer than an
    /// election takes. Ends when this replica was removed, or at `stopping`; spawn it once.
    pub(crate) async fn watch_for_removal(&self, stopping: CancellationToken) {
        let own_id = self.consensus.node_id();
        let mut leadership = self.consensus.leadership();
        let ask = async {
            loop {
                let misses_leader = leadership
                    .wait_for(|now| now.removed || (now.raft_leader.is_none() && !now.nodes.is_empty()))
                    .await
                    .map(|now| now.clone());
                let Ok(known) = misses_leader else { return };
                if known.removed {
                    return;
                }
                let found = leadership.wait_for(|now| now.removed || now.raft_leader.is_some());
                if tokio::time::timeout(POLL_INTERVAL, found).await.is_err() {
                    let others = known.nodes.iter().filter(|(id, _)| **id != own_id);
                    join_all(others.map(|(id, member)| self.compare_members(*id, &member.node))).await;
                }
            }
        };
        tokio::select! {
            () = ask => {}
            () = stopping.cancelled() => {}
        }
    }

    /// Puts this replica's addresses on the cluster's record, if it was restarted with others, and keeps those of the
    /// members' names at hand. Ends at `stopping` at the latest; spawn it once.
    pub(crate) async fn keep_addresses_current(&self, stopping: CancellationToken) {
        let members = WatchStream::new(self.consensus.leadership())
            .map(|now| now.nodes.values().map(|member| member.node.peer_address.clone()).collect());
        tokio::select! {
            _ = join(self.update_addresses(), self.peers.follow_members(members.boxed())) => {}
            () = stopping.cancelled() => {}
        }
    }

    async fn update_addresses(&self) {
        let own_id = self.consensus.node_id();
        let mut leadership = self.consensus.leadership();
        for polls in 0_u32.. {
            let on_record = leadership.wait_for(|now| now.nodes.contains_key(&own_id)).await.map(|now| now.clone());
            let Ok(known) = on_record else { return };
            if known.nodes.get(&own_id).is_none_or(|member| self.is_current(&member.node)) {
                return;
            }
            if polls.is_multiple_of(POLLS_PER_LOG_LINE) {
                tracing::info!(node = own_id, advertise = ?self.advertise, "the cluster has other addresses of this replica on record: updating them");
            }
            let peer_address = self.advertise.peer.clone();
            let change = Change::Add(MemberNode { id: own_id, peer_address, ..MemberNode::default() });
            if known.leading.is_some() {
                if let Err(error) = self.change(change).await {
                    tracing::debug!(%error, "the addresses were not updated");
                }
            } else {
                // The raft leader cannot reach this replica, so this replica cannot know which one leads. It asks every
                // member until one makes the change.
                for (id, member) in known.nodes.iter().filter(|(id, _)| **id != own_id) {
                    let changed = self.change_at(*id, &member.node, change.clone());
                    if matches!(tokio::time::timeout(RAFT_LEADER_TIMEOUT, changed).await, Ok(Ok(()))) {
                        break;
                    }
                }
            }
            let updated =
                leadership.wait_for(|now| now.nodes.get(&own_id).is_none_or(|member| self.is_current(&member.node)));
            if tokio::time::timeout(POLL_INTERVAL, updated).await.is_ok() {
                return;
            }
        }
    }

    fn is_current(&self, node: &Node) -> bool {
        node.peer_address == self.advertise.peer
            && node.client_address == self.advertise.client
            && node.http_address == self.advertise.http
    }
}
