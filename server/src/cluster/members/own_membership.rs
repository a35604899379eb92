//! The membership of this replica itself: whether the cluster has removed it.

use std::time::Duration;

use futures::future::join_all;
use tokio_util::sync::CancellationToken;

use super::{Members, POLL_INTERVAL};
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
                    tracing::debug!(peer = id, %error, "a peer sent a member list that cannot be decoded");
                }
            }
            Ok(Err(status)) => {
                tracing::debug!(peer = id, error = %PeerError::from(status), "the members were not compared");
            }
            Err(_) => tracing::debug!(peer = id, "the members were not compared: no response in time"),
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
                    .await;
                let Ok(known) = misses_leader else { return };
                // A channel that Raft has closed would answer at once, again and again.
                if known.removed || leadership.is_closed() {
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
}
