//! The only module that knows openraft: log, votes, replication, snapshots, membership. Every other module sees this
//! facade.
//!
//! At start: [`Recovered::open`] (newest snapshot, verified), [`open_log`] (every record checked),
//! [`Consensus::start`]. Nothing here knows what an entry means: it goes to the applied state as bytes
//! ([`Replicated`]).

mod distance;
mod divergence;
mod election;
#[cfg(feature = "fuzzing")]
pub(crate) mod fuzzing;
mod heartbeats;
mod leader_stream;
mod leadership;
mod leadership_watch;
mod log_access;
mod log_store;
mod membership;
mod network;
mod outgoing;
mod own_membership;
mod reachability;
mod read_index;
mod receive;
mod replay;
mod room;
mod runtime;
mod snapshot;
mod start;
mod state_machine;
mod terms;
#[cfg(test)]
mod tests;
pub(crate) mod types;
mod vote_links;
mod voters;
mod wire;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;
use openraft::{
    async_runtime::{Instant as _, WatchReceiver as _},
    errors::{ClientWriteError, Fatal},
    impls::ProgressResponder,
    metrics::{RaftMetrics, WaitError},
};
use parking_lot::Mutex;
use tenure_lease::{Outcome, RaftLeaderId};
use tokio::sync::{SetOnce, watch};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

pub(crate) use election::Stall;
pub(crate) use leadership::{Member, RaftLeadership};
pub(crate) use leadership_watch::LeadershipWatch;
pub(crate) use log_store::LogStore as DiskLog;
pub(crate) use replay::{members_of_old_log, replay};
pub(crate) use snapshot::{SnapshotError, SnapshotFile};
pub(crate) use start::{Recovered, inspect_snapshots, open_log};
pub(crate) use state_machine::{Effects, Replicated, SnapshotWriter};
pub(crate) use types::TypeConfig;
pub(crate) use voters::Voters;

use self::{
    election::Election,
    read_index::PendingReads,
    snapshot::Snapshots,
    state_machine::Raft,
    terms::TermGuard,
    types::{Blob, LeaderId, LogId, StoredMembership, Vote},
};
use crate::{
    base::{failpoint, pause::PauseDetector, remedy::os_error_code, supervisor::Supervisor, telemetry::Durations},
    cluster::peer::{Distance, Peers},
    storage::identity::Identity,
};

#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum ProposeError {
    /// The entry was not proposed, or was proposed and can never be committed. It is safe to send it again to whichever
    /// replica leads.
    #[error("this replica is not the Raft leader")]
    NotLeader,
    /// The entry may or may not be committed.
    #[error("it is not known whether the entry was committed")]
    Unknown,
    /// The replica is shutting down, or its storage has failed.
    #[error("the replica has stopped: {0}")]
    Stopped(String),
}

/// The reason for which Raft did not change the members, or the raft leader.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ChangeMembersError {
    #[error("this replica is not the Raft leader")]
    NotLeader,
    #[error("{0}")]
    Refused(String),
}

/// A handle on this replica's Raft. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Consensus {
    inner: Arc<Inner>,
}

struct Inner {
    node_id: u64,
    raft: Raft,
    leadership: LeadershipWatch,
    committed_members: watch::Receiver<StoredMembership>,
    /// The position of the newest committed membership without this replica, according to other replicas.
    absent_at: watch::Sender<Option<LogId>>,
    election: Election,
    pauses: PauseDetector,
    snapshots: Snapshots,
    /// The lock that is held while a snapshot comes in.
    receiving: tokio::sync::Mutex<()>,
    terms: TermGuard,
    /// The voters that this replica neither follows nor elects.
    refused_leaders: Mutex<BTreeSet<u64>>,
    /// The term of the last raft leader that has handed over, and the voter that it has chosen.
    transfer: Mutex<Option<(u64, u64)>>,
    reads: Arc<PendingReads>,
    peers: Peers,
    log: DiskLog,
    reversions: divergence::Reversions,
    /// The last sender whose log contradicted this replica's, and which is not known to be a voter.
    distrusted_leader: Mutex<Option<LeaderId>>,
    /// The reason for which this replica must not serve its table, once there is one.
    diverged: SetOnce<String>,
    identity: Identity,
    stopping: CancellationToken,
    tasks: TaskTracker,
    supervisor: Supervisor,
}

impl Inner {
    /// Refuses a message whose vote is of a term that is implausibly far ahead.
    fn check_term(&self, vote: &Vote) -> Result<(), tonic::Status> {
        self.terms.check(self.leadership.current().term, vote.leader_id().term)
    }

    fn committed_here(&self) -> Option<LogId> {
        self.raft.data_metrics().borrow_watched().local_committed
    }
}

/// Returns the error that openraft was given, without openraft's own words before it and without the error's type.
fn root_cause(text: &str) -> String {
    text.rsplit("std::io::error::Error: ").next().unwrap_or(text).to_owned()
}

fn stopped(fatal: &Fatal<TypeConfig>) -> ProposeError {
    ProposeError::Stopped(fatal.to_string())
}

impl Consensus {
    pub(crate) fn node_id(&self) -> u64 {
        self.inner.node_id
    }

    pub(crate) fn leadership(&self) -> LeadershipWatch {
        self.inner.leadership.clone()
    }

    /// Returns the pause detector of Raft's thread.
    pub(crate) fn pauses(&self) -> &PauseDetector {
        &self.inner.pauses
    }

    pub(crate) fn distance(&self) -> Distance {
        self.inner.peers.distance()
    }

    #[cfg(test)]
    async fn propose(&self, as_leader: RaftLeaderId, entry: Bytes) -> Result<Vec<Outcome>, ProposeError> {
        self.submit(as_leader, entry).await.await
    }

    /// Hands an encoded `tenure.peer.v1.Entry` to Raft under the given leader id. Entries get into the log in the order
    /// of these calls. The returned future resolves when this replica has applied the entry. Dropping it does not
    /// withdraw the entry.
    pub(crate) async fn submit(
        &self,
        as_leader: RaftLeaderId,
        entry: Bytes,
    ) -> impl Future<Output = Result<Vec<Outcome>, ProposeError>> + use<> {
        let (responder, applied) = ProgressResponder::complete_only();
        let leader: LeaderId = openraft::vote::RaftLeaderId::new(as_leader.term, as_leader.node);
        let submitted = self.inner.raft.write(Blob(entry)).with_leader(leader).responder(responder).await;
        let submitted = submitted.map_err(|fatal| stopped(&fatal));
        async move {
            submitted?;
            match applied.await {
                Ok(Ok(response)) => Ok(response.data.0),
                // The entry was refused before it was appended: under another leader id, or without a quorum.
                Ok(Err(ClientWriteError::ForwardToLeader(_))) => Err(ProposeError::NotLeader),
                // The entry was appended here and overwritten by another raft leader's log. A third replica may still have
                // it.
                Ok(Err(_)) => Err(ProposeError::Unknown),
                // Raft stopped while it had the entry.
                Err(_) => Err(ProposeError::Unknown),
            }
        }
    }

    /// Returns the durations of the log's syncs.
    pub(crate) fn log_syncs(&self) -> &Durations {
        self.inner.log.access.durations()
    }

    /// Returns the state of the disk, as far as it is known without asking it.
    pub(crate) fn disk(&self) -> (log_access::SyncState, room::Room) {
        (self.inner.log.access.state(), *self.inner.snapshots.room.lock())
    }

    /// Looks at the free space. This takes as long as the disk does.
    pub(crate) async fn measure_room(&self) {
        self.inner.snapshots.measure_room().await;
    }

    /// Syncs the log, to see whether the disk works. This takes as long as the disk does.
    pub(crate) async fn try_disk(&self) {
        // `failed` reports an error.
        let _ = self.inner.log.access.synced().await;
    }

    /// Resolves when the loop of Raft has answered a question, and so is not stuck. Returns false if it has stopped.
    pub(crate) async fn answers(&self) -> bool {
        read_state(&self.inner.raft, |_| ()).await.is_ok()
    }

    pub(crate) fn progress(&self) -> RaftProgress {
        let metrics = self.inner.raft.metrics().borrow_watched().clone();
        let matched = metrics.replication.unwrap_or_default();
        let contact = metrics.heartbeat.unwrap_or_default();
        let peers = matched.into_iter().filter(|(id, _)| *id != self.inner.node_id).map(|(id, matched)| {
            let contact = contact.get(&id).copied().flatten();
            let last_contact_ms = contact.map(|at| u64::try_from(at.elapsed().as_millis()).unwrap_or(u64::MAX));
            (id, PeerProgress { matched_index: matched.map_or(0, |id| id.index()), last_contact_ms })
        });
        RaftProgress {
            last_log_index: metrics.last_log_index.unwrap_or(0),
            applied_index: metrics.last_applied.map_or(0, |id| id.index()),
            snapshot_index: metrics.snapshot.map_or(0, |id| id.index()),
            peers: peers.collect(),
        }
    }

    /// Tells whether this replica's log or vote shows that it has been part of a cluster. Unlike [`Self::leadership`],
    /// it knows that from the start.
    pub(crate) async fn is_initialized(&self) -> Result<bool, ProposeError> {
        self.inner.raft.is_initialized().await.map_err(|fatal| stopped(&fatal))
    }

    /// Resolves when the entries that the log has now are applied, or replaced. That needs a raft leader. After a start,
    /// they include everything that this replica may have applied before.
    pub(crate) async fn log_committed(&self) -> Result<(), ProposeError> {
        let raft = &self.inner.raft;
        let ended = |error: WaitError| ProposeError::Stopped(error.to_string());
        // openraft's own wait is for a moment without an uncommitted entry, which never comes while entries overlap.
        let end = read_state(raft, |state| state.log_ids.last().map(LogId::index));
        let end = end.await.map_err(|fatal| stopped(&fatal))?;
        let committed = |now: &RaftMetrics<TypeConfig>| now.cluster_committed.map(|id| id.index());
        let is_settled =
            |now: &RaftMetrics<TypeConfig>| committed(now).is_some() && committed(now) >= end.min(now.last_log_index);
        let settled = raft.wait(None).metrics(is_settled, "the old log is committed").await.map_err(ended)?;
        raft.wait(None).applied_index_at_least(committed(&settled), "it is applied").await.map(drop).map_err(ended)
    }

    /// Stops Raft and closes the log, with everything acknowledged on disk.
    pub(crate) async fn shutdown(&self) {
        self.inner.stopping.cancel();
        if let Err(error) = self.inner.raft.shutdown().await {
            tracing::error!(%error, "Raft did not stop cleanly");
        }
        self.inner.tasks.close();
        self.inner.tasks.wait().await;
        failpoint::pass("close_before_log");
        self.inner.log.access.close().await;
        failpoint::pass("close_after_log");
        self.inner.identity.unlock();
    }

    /// Resolves with the reason when a task has died, or the storage has failed or differs from the cluster's. The
    /// process must exit then.
    pub(crate) async fn failed(&self) -> String {
        tokio::select! {
            biased;
            why = self.diverged() => why,
            why = self.stopped_by_itself() => why,
            why = self.inner.supervisor.failed() => why,
        }
    }

    async fn stopped_by_itself(&self) -> String {
        // This channel closes when Raft stops. Unlike the metrics, it does not change with every append.
        let mut votes = self.inner.raft.watch_vote_progress();
        let why = tokio::select! {
            biased;
            () = async { while votes.changed().await.is_ok() {} } => {
                let state = self.inner.raft.metrics().borrow_watched().running_state.clone();
                state.err().map_or_else(|| "Raft has stopped".to_owned(), |fatal| root_cause(&fatal.to_string()))
            }
            // Raft does not hear of the syncs that it does not wait for.
            why = self.inner.log.access.failed() => why,
        };
        if self.inner.stopping.is_cancelled() {
            // Raft was stopped on request, which is no failure.
            return std::future::pending().await;
        }
        if os_error_code(&why).is_some() {
            return why;
        }
        self.inner.log.access.writer_failure().await.map_or(why, |cause| format!("cannot write the Raft log: {cause}"))
    }
}

/// Reads the state of Raft. Unlike `Raft::with_raft_state`, it logs no error if its caller has gone.
async fn read_state<T: Send + 'static>(
    raft: &Raft,
    read: impl FnOnce(&openraft::RaftState<TypeConfig>) -> T + Send + 'static,
) -> Result<T, Fatal<TypeConfig>> {
    let (sender, result) = tokio::sync::oneshot::channel();
    raft.external_request(|state| drop(sender.send(read(state)))).await?;
    result.await.map_err(|_| Fatal::Stopped)
}

/// The state of the log, and how far the other members are.
#[derive(Clone, Debug, Default)]
pub(crate) struct RaftProgress {
    pub(crate) last_log_index: u64,
    pub(crate) applied_index: u64,
    pub(crate) snapshot_index: u64,
    pub(crate) peers: BTreeMap<u64, PeerProgress>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PeerProgress {
    pub(crate) matched_index: u64,
    /// The time since the peer last answered. `None`: it never has.
    pub(crate) last_contact_ms: Option<u64>,
}
