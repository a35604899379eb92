//! The probe behind readiness and shedding: it tries what a read and a write of a client need, and writes nothing.

use std::time::Duration;

use futures::future::try_join3;
use tokio::time::{sleep, timeout};

use super::Replica;
use crate::{
    cluster::{
        consensus::Consensus,
        peer::Peers,
        readiness::{FROZEN, Readiness},
    },
    replica::{
        read::{LinearizableReader, ReadError},
        write::Router,
    },
};

/// The time that a probe may take, where replicas are near each other. The SDKs try another replica after as long.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// The time that an unready replica has to pass a probe before it sheds its clients. A renewal waits as long, so a
/// replica that is only slow keeps them.
const LATE_TIMEOUT: Duration = Duration::from_secs(5);
/// The least number of election timeouts in that time, so that an election sheds nobody with any timing.
const LATE_ELECTIONS: u32 = 4;
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The parts of a replica that a call needs.
pub(super) struct Probe {
    consensus: Consensus,
    peers: Peers,
    reads: LinearizableReader,
    router: Router,
    readiness: Readiness,
}

impl Replica {
    pub(super) fn probe(&self) -> Probe {
        Probe {
            consensus: self.consensus.clone(),
            peers: self.peers.clone(),
            reads: self.reads.clone(),
            router: self.router.clone(),
            readiness: self.readiness.clone(),
        }
    }
}

impl Probe {
    /// Returns a few words on why a call would fail here, although a raft leader is known.
    pub(super) async fn run(&self) -> Result<(), &'static str> {
        if tenure_lease::bug!("bug_ready_by_heartbeats") {
            // A replica is ready whenever it hears from a raft leader.
            return Ok(());
        }
        self.run_within(self.peers.patience(PROBE_TIMEOUT)).await
    }

    /// Tells whether a patient call would succeed here.
    pub(super) async fn passes_late(&self) -> bool {
        let patience = self.peers.patience(LATE_TIMEOUT).max(LATE_ELECTIONS * self.peers.timing().election());
        let passed = async {
            while self.run_within(patience).await.is_err() {
                sleep(RETRY_DELAY).await;
            }
        };
        timeout(patience, passed).await.is_ok()
    }

    async fn run_within(&self, patience: Duration) -> Result<(), &'static str> {
        if self.readiness.has_frozen_runtime() {
            return Err(FROZEN);
        }
        let reads = async {
            self.reads.barrier(patience).await.map_err(|error| match error {
                ReadError::Behind(_) => "behind the Raft leader",
                _ => {
                    "the Raft leader does not confirm reads: check this replica's connections to it, and its \
                     connections to the other voters"
                }
            })
        };
        let forwards = async {
            let connected = timeout(patience, self.router.until_connected()).await;
            connected.map_err(|_| "no connection for writes can be opened from this replica to the Raft leader")
        };
        let commits = async {
            let committed = timeout(patience, self.consensus.log_committed()).await;
            committed.ok().and_then(Result::ok).ok_or("the log is not committed: check the disks of the voters")
        };
        try_join3(reads, forwards, commits).await.map(drop)
    }
}
