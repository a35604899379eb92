//! The probe behind readiness: it tries what a read and a write of a client need, and writes nothing.

use std::time::Duration;

use futures::future::try_join3;
use tokio::time::timeout;

use super::Replica;
use crate::replica::read::ReadError;

/// The time that a probe may take, where replicas are near each other. The SDKs try another replica after as long.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

impl Replica {
    /// Returns a few words on why a call would fail here, although a raft leader is known.
    pub(super) async fn probe(&self) -> Result<(), &'static str> {
        if tenure_lease::bug!("bug_ready_by_heartbeats") {
            // A replica is ready whenever it hears from a raft leader.
            return Ok(());
        }
        let patience = self.peers.patience(PROBE_TIMEOUT);
        let reads = async {
            self.reads.barrier(patience).await.map_err(|error| match error {
                ReadError::Behind(_) => "behind the raft leader",
                _ => "the raft leader confirms no read: check the connections from this replica to it, and its own",
            })
        };
        let forwards = async {
            let connected = timeout(patience, self.router.until_connected()).await;
            connected.map_err(|_| "no connection for writes can be opened from this replica to the raft leader")
        };
        let commits = async {
            let committed = timeout(patience, self.consensus.log_committed()).await;
            committed.ok().and_then(Result::ok).ok_or("the log is not committed: check the disks of the voters")
        };
        try_join3(reads, forwards, commits).await.map(drop)
    }
}
