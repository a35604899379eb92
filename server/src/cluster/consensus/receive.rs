//! The calls of other replicas to this replica's Raft. Their messages are decoded and checked here. An invalid one is
//! answered with a `Status` and never causes a panic.

use std::{
    collections::BTreeSet,
    io::{self, Write as _},
    path::Path,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures::{Stream, StreamExt as _, stream::BoxStream};
use openraft::{
    entry::RaftEntry as _,
    errors::Fatal,
    raft::{AppendEntriesRequest, AppendResult, VoteRequest, VoteResponse},
};
use parking_lot::Mutex;
use tenure_proto::peer::v1 as pb;
use tonic::Status;

use super::{
    Consensus,
    election::{Rival, Support},
    leader_stream::LeaderStream,
    snapshot::{Snapshot, SnapshotError, Snapshots},
    types::{SnapshotMeta, TypeConfig, Vote},
    wire::{self, WireError},
};
use crate::{
    base::failpoint,
    storage::disk::{NewFile as _, SharedDisk, SyncingWriter, run_blocking},
};

/// The time for which the response to a heartbeat waits for openraft.
const HEARTBEAT_WAIT: Duration = Duration::from_millis(10);

fn stopped(error: impl std::fmt::Display) -> Status {
    Status::unavailable(format!("this replica's Raft has stopped: {error}"))
}

fn invalid(error: WireError) -> Status {
    Status::invalid_argument(error.to_string())
}

impl Consensus {
    /// Appends entries as they come, and responds in order. The stream ends at the first request that is refused.
    /// `sender` is the caller's replica id, here and below.
    pub(crate) fn append<S>(
        &self,
        sender: String,
        requests: S,
    ) -> BoxStream<'static, Result<pb::AppendResponse, Status>>
    where
        S: Stream<Item = Result<pb::AppendRequest, Status>> + Send + Unpin + 'static,
    {
        let refusal: Arc<Mutex<Option<Status>>> = Arc::default();
        let refusal_slot = Arc::clone(&refusal);
        let this = self.clone();
        let stream = Arc::new(LeaderStream::new(self.inner.election.clone()));
        let receiving = Arc::downgrade(&stream);
        // `None` marks the orderly end of the requests.
        let requests = requests.map(Some).chain(futures::stream::iter([None])).scan((), move |(), request| {
            let is_broken = matches!(request, Some(Err(_)));
            // A broken connection ends the stream without an error, because nobody could receive one.
            let checked = request.and_then(Result::ok).map(|request| this.check_append(&sender, request));
            match (receiving.upgrade(), &checked) {
                (Some(stream), Some(Ok(request))) => stream.on_request(*request.vote.leader_id()),
                (Some(stream), _) if !is_broken => stream.on_orderly_end(),
                _ => {}
            }
            futures::future::ready(checked.and_then(|it| it.map_err(|status| *refusal_slot.lock() = Some(status)).ok()))
        });
        let answers = self.inner.raft.stream_append(requests).map(move |answer| {
            let result = answer.map_err(stopped)?;
            if result.is_ok() {
                stream.on_accepted();
            } else {
                stream.on_orderly_end();
            }
            Ok(wire::appended_to(&result))
        });
        let last = futures::stream::once(async move { refusal.lock().take() })
            .filter_map(|status| futures::future::ready(status.map(Err)));
        Box::pin(answers.chain(last))
    }

    /// Responds to a heartbeat even while openraft waits for the disk, as it does for a vote, a truncation or a new log
    /// segment. Such a response acknowledges no entry. It only says that this replica has voted for no later leader.
    pub(crate) async fn heartbeat(
        &self,
        sender: &str,
        request: pb::AppendRequest,
    ) -> Result<pb::AppendResponse, Status> {
        let request = self.check_append(sender, request)?;
        let vote = request.vote;
        let mut handled = std::pin::pin!(self.inner.raft.append_entries(request));
        let response = match tokio::time::timeout(HEARTBEAT_WAIT, &mut handled).await {
            Ok(response) => response,
            Err(_) if self.inner.log.has_voted_after(&vote) => handled.await,
            Err(_) => return Ok(self.respond(&vote, &Ok(None))),
        };
        Ok(self.respond(&vote, &response.map_err(stopped)?))
    }

    fn check_append(
        &self,
        sender: &str,
        request: pb::AppendRequest,
    ) -> Result<AppendEntriesRequest<TypeConfig>, Status> {
        let request = wire::append_from(request).map_err(invalid)?;
        self.inner.check_term(&request.vote)?;
        let entries = request.entries.iter().map(|entry| entry.log_id());
        self.check_history(sender, &request.vote, entries.chain(request.prev_log_id).chain(request.leader_commit))?;
        self.check_support(&request.vote)?;
        Ok(request)
    }

    /// Refuses a raft leader or a candidate that must not count on this replica.
    fn check_support(&self, vote: &Vote) -> Result<(), Status> {
        // Every append would wait in memory until the disk is back, and no vote would be stored.
        if self.inner.log.access.state().is_hung() {
            return Err(Status::unavailable("the disk of that replica is unresponsive"));
        }
        if self.inner.refused_leaders.lock().contains(&vote.leader_id().node_id) {
            return Err(Status::unavailable(
                "that replica is electing a new Raft leader, because the current one cannot serve it",
            ));
        }
        Ok(())
    }

    /// Refuses the appends of these voters from now on, and gives them no vote. Returns those that were refused before.
    pub(crate) fn refuse_as_leaders(&self, voters: BTreeSet<u64>) -> BTreeSet<u64> {
        std::mem::replace(&mut self.inner.refused_leaders.lock(), voters)
    }

    fn respond(&self, vote: &Vote, result: &AppendResult<TypeConfig>) -> pb::AppendResponse {
        if result.is_ok() {
            self.inner.election.on_leader_contact(*vote.leader_id());
        }
        wire::appended_to(result)
    }

    pub(crate) async fn vote(&self, request: pb::VoteRequest) -> Result<pb::VoteResponse, Status> {
        let is_transfer = request.leadership_transfer;
        let mut request = wire::vote_request_from(request).map_err(invalid)?;
        self.inner.check_term(&request.vote)?;
        self.check_support(&request.vote)?;
        if is_transfer {
            // The message does not name the leader that has handed over, but its successor campaigns in the next term.
            // So a delayed transfer from an earlier term cannot override the lease of the current leader.
            let own = super::read_state(&self.inner.raft, |state| *state.vote_ref()).await.map_err(stopped)?;
            request.leadership_transfer_from = (own.leader_id().term < request.vote.leader_id().term).then_some(own);
        }
        self.inner.raft.vote(request).await.map(|response| wire::vote_response_to(&response)).map_err(stopped)
    }

    pub(crate) async fn pre_vote(&self, request: pb::VoteRequest) -> Result<pb::VoteResponse, Status> {
        let is_early = request.leader_is_gone;
        let request = wire::vote_request_from(request).map_err(invalid)?;
        self.inner.check_term(&request.vote)?;
        self.check_support(&request.vote)?;
        if is_early && let Some(response) = self.early_pre_vote(&request).await.map_err(stopped)? {
            return Ok(wire::vote_response_to(&response));
        }
        self.inner.raft.pre_vote(request).await.map(|response| wire::vote_response_to(&response)).map_err(stopped)
    }

    /// Responds to a voter that suspects the raft leader. Returns `None` if openraft's usual rules apply.
    async fn early_pre_vote(
        &self,
        request: &VoteRequest<TypeConfig>,
    ) -> Result<Option<VoteResponse<TypeConfig>>, Fatal<TypeConfig>> {
        let state = super::read_state(&self.inner.raft, |state| (*state.vote_ref(), state.log_ids.last().copied()));
        let (own, last) = state.await?;
        let rival = request.vote.leader_id();
        if rival.term.checked_sub(1) != Some(own.leader_id().term) || request.last_log_id < last {
            return Ok(None);
        }
        let precedes = request.last_log_id > last || rival.node_id < self.inner.node_id;
        let support = self.inner.election.on_rival(*own.leader_id(), Rival { id: rival.node_id, precedes });
        Ok((support != Support::AsUsual).then(|| VoteResponse::new(own, last, support == Support::Grant)))
    }

    /// Handles the raft leader's request that this replica, or another one, take over raft leadership.
    pub(crate) async fn take_over(
        &self,
        request: pb::TransferLeaderRequest,
    ) -> Result<pb::TransferLeaderResponse, Status> {
        let request = wire::transfer_from(request).map_err(invalid)?;
        self.inner.check_term(request.from_leader())?;
        *self.inner.transfer.lock() = Some((request.from_leader().leader_id().term, *request.to_node_id()));
        let taken = self.inner.raft.handle_transfer_leader(request).await.map_err(stopped)?;
        taken.map_err(|error| Status::aborted(error.to_string()))?;
        Ok(pb::TransferLeaderResponse {})
    }

    /// Receives a snapshot into a file, verifies it, and installs it.
    pub(crate) async fn install_snapshot<S>(
        &self,
        sender: &str,
        mut chunks: S,
    ) -> Result<pb::InstallSnapshotResponse, Status>
    where
        S: Stream<Item = Result<pb::InstallSnapshotRequest, Status>> + Send + Unpin,
    {
        let first = chunks.next().await.ok_or_else(|| Status::invalid_argument("a snapshot without a header"))??;
        let head = first.head.ok_or_else(|| Status::invalid_argument("a snapshot without a header"))?;
        let vote = wire::vote_from(head.vote).map_err(invalid)?;
        self.inner.check_term(&vote)?;
        let meta = wire::snapshot_meta_from(head.meta.unwrap_or_default()).map_err(invalid)?;
        self.check_snapshot(sender, &vote, &meta)?;
        if head.size > MAX_SNAPSHOT_BYTES {
            return Err(Status::invalid_argument(format!(
                "a snapshot of {} bytes was announced; at most {MAX_SNAPSHOT_BYTES} are accepted",
                head.size
            )));
        }

        // A raft leader sends one snapshot at a time. A second one comes from the next raft leader, after the first has
        // gone.
        let _one_at_a_time = self.inner.receiving.lock().await;
        let tmp = self.inner.snapshots.received(&meta);
        let disk = Arc::clone(self.inner.snapshots.disk());
        if let Err(status) = store(&self.inner.snapshots, &tmp, first.data, chunks, head.size).await {
            // A part of a snapshot is useless and takes space. The next start deletes whatever is still there.
            let disk_to_clean = Arc::clone(&disk);
            drop(run_blocking(&*disk, move || disk_to_clean.remove(&tmp)).await);
            return Err(status);
        }

        failpoint::pass("install_before_adopt");
        let snapshots = self.inner.snapshots.clone();
        let adopted = run_blocking(&*disk, move || snapshots.adopt(&tmp))
            .await
            .map_err(|error| Status::internal(error.to_string()))?;
        let file = adopted.map_err(|error: SnapshotError| Status::data_loss(error.to_string()))?;
        if file.meta != meta {
            return Err(Status::invalid_argument("the snapshot differs from the one that was announced"));
        }
        tracing::info!(path = %file.path.display(), bytes = file.size, "snapshot received");
        failpoint::pass("install_after_adopt");
        let installed = self.inner.raft.install_full_snapshot(vote, Snapshot { meta, snapshot: file }).await;
        let response = installed.map_err(|fatal: Fatal<TypeConfig>| stopped(fatal))?;
        self.inner.election.on_leader_contact(*vote.leader_id());
        Ok(pb::InstallSnapshotResponse { vote: Some(wire::vote_to(&response.vote)) })
    }

    /// Refuses a snapshot that no cluster following the protocol can produce. openraft panics on such a snapshot, and a
    /// peer can send anything.
    fn check_snapshot(&self, sender: &str, vote: &Vote, meta: &SnapshotMeta) -> Result<(), Status> {
        let Some(last) = meta.last_log_id else {
            return Err(Status::invalid_argument("an empty snapshot"));
        };
        if !vote.is_committed() || *last.committed_leader_id() > *vote.leader_id() {
            return Err(Status::invalid_argument("a snapshot with a later term than its sender's"));
        }
        self.check_history(sender, vote, [last])?;
        let committed = self.inner.committed_here();
        if committed.is_some_and(|committed| last > committed && last.index() <= committed.index()) {
            return Err(Status::failed_precondition("the snapshot contradicts what is committed here"));
        }
        Ok(())
    }
}

/// The largest snapshot that is received. A million leases with names of usual length take 0.1 to 0.4 GiB of it, and
/// one Raft group is meant for twenty million leases at the most (docs/performance.md), so no real table comes near. A
/// peer that announces more would only fill the disk.
const MAX_SNAPSHOT_BYTES: u64 = 16 << 30;

/// Writes the received chunks to a file and fsyncs it.
pub(super) async fn store<S>(
    snapshots: &Snapshots,
    path: &Path,
    mut data: Bytes,
    mut chunks: S,
    size: u64,
) -> Result<(), Status>
where
    S: Stream<Item = Result<pb::InstallSnapshotRequest, Status>> + Send + Unpin,
{
    let failed = |error: io::Error| Status::internal(format!("cannot store the snapshot: {error}"));
    let (disk, creating, path) = (snapshots.disk(), snapshots.clone(), path.to_owned());
    let mut file = blocking(disk, move || creating.create(&path).map(SyncingWriter::new)).await.map_err(failed)?;
    let mut received = 0;
    loop {
        received += data.len() as u64;
        if received > size {
            return Err(Status::invalid_argument("a snapshot longer than announced"));
        }
        file = blocking(disk, move || file.write_all(&data).map(|()| file)).await.map_err(failed)?;
        failpoint::pass("install_while_receiving");
        match chunks.next().await {
            Some(chunk) => data = chunk?.data,
            None => break,
        }
    }
    if received != size {
        return Err(Status::invalid_argument(format!("a snapshot of {received} bytes, {size} were announced")));
    }
    if tenure_lease::bug!("bug_install_unsynced") {
        // A received snapshot is installed and acknowledged before it is on disk.
        return Ok(());
    }
    blocking(disk, move || file.sync_all()).await.map_err(failed)
}

async fn blocking<T: Send + 'static>(
    disk: &SharedDisk,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    run_blocking(&**disk, work).await?
}
