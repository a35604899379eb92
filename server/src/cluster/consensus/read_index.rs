//! Read indexes: how far a replica must have applied the log to answer a linearizable read.

use std::sync::Arc;

use openraft::{
    ReadPolicy,
    async_runtime::WatchReceiver as _,
    errors::{LinearizableReadError, RaftError},
};
use tenure_proto::peer::v1 as pb;
use tokio_util::sync::CancellationToken;

use super::{Consensus, ProposeError, outgoing::FlushSignal, state_machine::Raft, wire};
use crate::base::batcher::Batcher;

/// The reads that wait for a quorum to confirm that this replica leads.
pub(super) type PendingReads = Batcher<Result<pb::LogId, ProposeError>>;

impl Consensus {
    /// Returns the index up to which a linearizable read that begins now must have applied the log. A quorum confirms
    /// it, so only the raft leader can answer.
    pub(crate) async fn read_index(&self) -> Result<u64, ProposeError> {
        self.read_log_id().await.map(|id| id.index)
    }

    /// Does the same as [`Self::read_index`], and returns the whole log id. Concurrent reads share a confirmation.
    pub(crate) async fn read_log_id(&self) -> Result<pb::LogId, ProposeError> {
        tokio::select! {
            biased;
            answer = self.inner.reads.wait() => answer,
            () = self.inner.stopping.cancelled() => Err(ProposeError::Stopped("it is shutting down".into())),
        }
    }
}

/// Answers batches of reads until `stopping`.
pub(super) async fn confirm_reads(
    raft: Raft,
    reads: Arc<PendingReads>,
    flush: FlushSignal,
    stopping: CancellationToken,
) {
    let confirm_all = async {
        loop {
            let batch = reads.next_batch().await;
            batch.answer(&confirm(&raft, &flush).await);
        }
    };
    tokio::select! {
        () = confirm_all => {}
        () = stopping.cancelled() => {}
    }
}

async fn confirm(raft: &Raft, flush: &FlushSignal) -> Result<pb::LogId, ProposeError> {
    if tenure_lease::bug!("bug_read_deposed")
        && let Some(id) = raft.data_metrics().borrow_watched().local_committed
    {
        // A replica that takes itself for the raft leader answers without a quorum (etcd#20418, Jepsen's Redis-Raft).
        return Ok(wire::log_id_to(&id));
    }
    // A lease on raft leadership would not do: the clock of a raft leader that was suspended would vouch for a quorum
    // that has moved on.
    match raft.get_read_linearizer(ReadPolicy::ReadIndex).await {
        Ok(linearizer) => {
            // A read at another replica waits until that replica has heard of the commit.
            flush.send();
            Ok(wire::log_id_to(linearizer.read_log_id().log_id()))
        }
        Err(RaftError::APIError(
            LinearizableReadError::ForwardToLeader(_) | LinearizableReadError::QuorumNotEnough(_),
        )) => Err(ProposeError::NotLeader),
        Err(RaftError::Fatal(fatal)) => Err(super::stopped(&fatal)),
    }
}
