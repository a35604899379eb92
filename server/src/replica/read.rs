//! Linearizable reads on every replica: the raft leader confirms a read index, and this replica waits until it has
//! applied the log that far.

use std::{sync::Arc, time::Duration};

use futures::{
    FutureExt as _,
    future::{self, BoxFuture},
};
use parking_lot::Mutex;
use tenure_proto::peer::v1::ReadIndexRequest;
use tokio_util::sync::CancellationToken;

use crate::{
    base::{
        backoff::RETRY_DELAY,
        batcher::{Batch, Batcher},
        overlap::Overlap,
    },
    cluster::{
        consensus::{Consensus, LeadershipWatch, ProposeError, RaftLeadership},
        peer::{Kept, PeerError, Peers},
    },
    config::MAX_ROUND_TRIP,
    replica::applied::{AppliedState, Progress},
};

/// The time that the raft leader has for one answer, where replicas are near each other. One that takes longer has lost
/// its quorum, or is gone.
const READ_INDEX_TIMEOUT: Duration = Duration::from_millis(500);

/// Tells when this replica's table is new enough for a read. Concurrent reads share a read index. Cheap to clone.
#[derive(Clone)]
pub(crate) struct LinearizableReader(Arc<Shared>);

struct Shared {
    consensus: Consensus,
    applied_state: Arc<AppliedState>,
    peers: Peers,
    raft_leader: Mutex<Kept>,
    reads: Batcher<Result<CaughtUp, ReadError>>,
}

/// Resolves when this replica has applied a read index. The reads of one batch wait as one: apply, which runs on
/// another thread, wakes one of them, and that one wakes the others.
type CaughtUp = future::Shared<BoxFuture<'static, ()>>;

/// The reason for which a read has no answer.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum ReadError {
    /// No raft leader confirmed a read index in time.
    #[error("no Raft leader within {0:?}")]
    NoLeader(Duration),
    /// This replica has not applied in time what the read must show.
    #[error("this replica has not caught up within {0:?}")]
    Behind(Duration),
    /// The cluster has removed this replica.
    #[error("this replica is no longer a member of the cluster")]
    Removed,
    /// The cluster has never had this revision: it belongs to another cluster, or was made up.
    #[error("revision {asked} was requested, but the cluster has only reached {reached}")]
    Ahead { asked: u64, reached: u64 },
}

/// The reason for which there is no read index. The next attempt may get one.
#[derive(Debug, thiserror::Error)]
enum ReadIndexError {
    #[error("there is no Raft leader")]
    NoLeader,
    #[error("another replica became Raft leader")]
    LeaderChanged,
    #[error("the Raft leader did not respond in time")]
    Timeout,
    #[error("the Raft leader sent no index")]
    NoIndex,
    #[error(transparent)]
    Here(#[from] ProposeError),
    #[error(transparent)]
    Peer(#[from] PeerError),
}

impl LinearizableReader {
    pub(crate) fn new(consensus: Consensus, applied_state: Arc<AppliedState>, peers: Peers) -> Self {
        Self(Arc::new(Shared {
            consensus,
            applied_state,
            peers,
            raft_leader: Mutex::default(),
            reads: Batcher::default(),
        }))
    }

    /// Gets the read indexes that [`Self::barrier`] waits for, until `stopping`; spawn it once.
    pub(crate) async fn run(&self, stopping: CancellationToken) {
        // A question goes to the raft leader, and from there to the voters.
        let overlap = || Overlap::for_round_trip(2 * self.0.peers.distance().farthest);
        stopping.run_until_cancelled(self.0.reads.answer_all(overlap, |batch| self.0.answer(batch))).await;
    }

    /// Waits until the table shows at least everything that was acknowledged before this call, by any replica.
    pub(crate) async fn barrier(&self, timeout: Duration) -> Result<(), ReadError> {
        if tenure_lease::bug!("bug_read_local") {
            // A replica answers from its own table at once (etcd 0.4.1 and Consul by default, as Jepsen found).
            return Ok(());
        }
        let mut confirmed = false;
        let caught_up = async {
            let caught_up = self.0.reads.wait().await?;
            confirmed = true;
            caught_up.await;
            Ok(())
        };
        match tokio::time::timeout(timeout, caught_up).await {
            Ok(result) => result,
            Err(_) if confirmed => Err(ReadError::Behind(timeout)),
            Err(_) => Err(ReadError::NoLeader(timeout)),
        }
    }

    /// Waits until this replica has applied a revision, without contacting another one.
    pub(crate) async fn wait_for_revision(&self, revision: u64, timeout: Duration) -> Result<(), ReadError> {
        let caught_up = applied(&self.0.applied_state, |progress| progress.revision >= revision);
        tokio::time::timeout(timeout, caught_up).await.map_err(|_| ReadError::Behind(timeout))
    }

    /// Checks that the cluster has had a revision. This holds only after [`Self::barrier`], when every revision that a
    /// client can have seen is applied here.
    pub(crate) fn check_revision(&self, asked: u64) -> Result<(), ReadError> {
        let reached = self.0.applied_state.progress().revision;
        if asked <= reached { Ok(()) } else { Err(ReadError::Ahead { asked, reached }) }
    }

    /// Waits until this replica has applied a revision, and fails at once if the cluster has never had it.
    pub(crate) async fn wait_for_known_revision(&self, revision: u64, timeout: Duration) -> Result<(), ReadError> {
        let unknown = async {
            match self.barrier(timeout).await {
                Ok(()) => self.check_revision(revision),
                Err(ReadError::Removed) => Err(ReadError::Removed),
                // Without a raft leader it stays open whether the revision exists: it may come from one that this
                // replica does not reach.
                Err(_) => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            reached = self.wait_for_revision(revision, timeout) => reached,
            known = unknown => known,
        }
    }
}

async fn applied(applied_state: &AppliedState, enough: impl Fn(&Progress) -> bool) {
    let applied = applied_state.watch_progress().wait_for(|progress| enough(progress)).await.is_ok();
    debug_assert!(applied, "the sender lives in `applied_state`");
}

impl Shared {
    async fn answer(&self, batch: Batch<'_, Result<CaughtUp, ReadError>>) {
        let mut leadership = self.consensus.leadership();
        let known = leadership.mark_seen();
        if known.removed {
            return batch.answer(&Err(ReadError::Removed));
        }
        match self.read_index(&known, &mut leadership).await {
            Ok(index) => {
                let applied_state = Arc::clone(&self.applied_state);
                let caught_up = async move { applied(&applied_state, |progress| progress.index >= index).await };
                batch.answer(&Ok(caught_up.boxed().shared()));
            }
            // These reads go into a later batch, as any later read index is good for them.
            Err(error) => {
                tracing::debug!(%error, "no read index");
                tokio::select! {
                    () = tokio::time::sleep(RETRY_DELAY) => {}
                    Ok(()) = leadership.changed() => {}
                }
            }
        }
    }

    /// Gets a read index from the raft leader. Gives up when another replica leads.
    async fn read_index(
        &self,
        known: &RaftLeadership,
        leadership: &mut LeadershipWatch,
    ) -> Result<u64, ReadIndexError> {
        let id = known.raft_leader.ok_or(ReadIndexError::NoLeader)?;
        let index = async {
            if id == self.consensus.node_id() {
                return Ok(self.consensus.read_index().await?);
            }
            let node = &known.nodes.get(&id).ok_or(ReadIndexError::NoLeader)?.node;
            let mut raft_leader = self.raft_leader.lock().to(&self.peers, id, node);
            let answer = raft_leader.read_index(ReadIndexRequest {}).await.map_err(PeerError::from)?;
            answer.into_inner().read_log_id.map(|id| id.index).ok_or(ReadIndexError::NoIndex)
        };
        // The Raft leader also needs a round trip to its quorum, over links that this replica cannot measure.
        let patience = self.peers.patience(READ_INDEX_TIMEOUT) + MAX_ROUND_TRIP;
        tokio::select! {
            index = tokio::time::timeout(patience, index) => {
                index.unwrap_or(Err(ReadIndexError::Timeout))
            }
            Ok(_) = leadership.wait_for(|now| now.raft_leader != Some(id)) => Err(ReadIndexError::LeaderChanged),
        }
    }
}
