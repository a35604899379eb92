//! The client side of openraft's network: append streams, votes, snapshots, and leadership transfers.
//!
//! Replication, heartbeats, snapshots and votes have connections of their own, so that a long message delays no other.
//! A peer that cannot be reached is reported as `Unreachable`, which makes openraft back off.

use std::{future::Future, io::Read, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{FutureExt as _, Stream, StreamExt as _};
use openraft::{
    OptionalSend, RaftNetworkFactory,
    base::{BoxFuture, BoxStream},
    errors::{RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::{Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption},
    raft::{
        AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
        TransferLeaderResponse, VoteRequest, VoteResponse,
    },
};
use parking_lot::Mutex;
use tenure_proto::peer::v1 as pb;

use super::{
    LeadershipWatch,
    divergence::{Acknowledged, Reversions},
    election::Election,
    heartbeats::{self, Heartbeats, describe},
    outgoing::{self, FlushSignal, UnansweredAppends},
    reachability::{Purpose, Reachability},
    snapshot::{Snapshot, SnapshotFile},
    types::{TypeConfig, Vote},
    vote_links::VoteLinks,
    wire,
};
use crate::{
    base::backoff::{self, RETRY_DELAY},
    cluster::peer::{Kept, Node, PeerClient, Peers},
    storage::disk::run_blocking,
};

type RpcError = RPCError<TypeConfig>;
type AppendResults<'s> = BoxStream<'s, Result<AppendResult<TypeConfig>, RpcError>>;

/// The time without a response after which a stream with unanswered requests counts as dead, whatever TCP believes.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// The shortest timeout of a vote request. The voter responds only when its disk has the vote.
const VOTE_TIMEOUT: Duration = Duration::from_secs(5);
const SNAPSHOT_CHUNK: usize = 1 << 20;
/// The longest delay between attempts to reach a peer. A replica that was restarted waits at most this long.
const MAX_RETRY_DELAY: Duration = Duration::from_millis(200);

/// Makes a [`Link`] for each peer and purpose.
pub(crate) struct Network {
    peers: Peers,
    votes: VoteLinks,
    /// The source of the members' present addresses: openraft keeps a link if only an address changes.
    leadership: LeadershipWatch,
    reachable: Reachability,
    flush: FlushSignal,
    election: Election,
    reversions: Reversions,
}

impl Network {
    pub(super) fn new(
        peers: Peers,
        leadership: LeadershipWatch,
        flush: FlushSignal,
        election: Election,
        reversions: Reversions,
        votes: VoteLinks,
    ) -> Self {
        let reachable = Reachability::new(peers.clone(), leadership.clone());
        Self { peers, votes, leadership, reachable, flush, election, reversions }
    }

    fn link(&self, target: u64, node: &Node, purpose: Purpose) -> Link {
        Link {
            target,
            node: node.clone(),
            peers: self.peers.clone(),
            purpose,
            own: Kept::default(),
            votes: self.votes.to(target, node),
            vote_links: self.votes.clone(),
            leadership: self.leadership.clone(),
            reachable: self.reachable.clone(),
            flush: self.flush.clone(),
            election: self.election.clone(),
            acknowledged: self.reversions.of(target),
            heartbeats: Heartbeats::default(),
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Link;

    async fn new_client(&mut self, target: u64, node: &Node) -> Link {
        self.link(target, node, Purpose::Replication)
    }
    async fn new_heartbeat_client(&mut self, target: u64, node: &Node) -> Link {
        self.link(target, node, Purpose::Heartbeat)
    }
    async fn new_snapshot_client(&mut self, target: u64, node: &Node) -> Link {
        self.link(target, node, Purpose::Snapshot)
    }
}

/// A connection to one peer for one purpose. It is dialed at first use.
pub(crate) struct Link {
    target: u64,
    node: Node,
    peers: Peers,
    purpose: Purpose,
    own: Kept,
    votes: PeerClient,
    vote_links: VoteLinks,
    leadership: LeadershipWatch,
    reachable: Reachability,
    flush: FlushSignal,
    election: Election,
    acknowledged: Acknowledged,
    heartbeats: Heartbeats,
}

impl Link {
    fn own(&mut self) -> PeerClient {
        // The link follows a member that moves. It never switches to another replica with the same node id.
        if let Some(member) = self.leadership.current().nodes.get(&self.target)
            && member.node.replica_id == self.node.replica_id
            && member.node != self.node
        {
            self.node = member.node.clone();
        }
        self.own.to(&self.peers, self.target, &self.node)
    }

    async fn heartbeat(
        &mut self,
        heartbeat: AppendEntriesRequest<TypeConfig>,
    ) -> Result<Option<AppendResult<TypeConfig>>, String> {
        let client = self.own();
        let timing = self.peers.timing();
        let patience = timing.raft_call(self.target);
        let acknowledged = heartbeat.prev_log_id;
        // bug_heartbeats_without_quorum: a raft leader without a majority keeps its last followers from electing.
        let call = if self.leadership.current().stall.is_some() && !tenure_lease::bug!("bug_heartbeats_without_quorum")
        {
            let own = heartbeat.vote.leader_id();
            let request = self.vote_links.encode(&VoteRequest::new(Vote::new(own.term, own.node_id), None));
            heartbeats::probe(client, request, heartbeat.vote, patience).left_future()
        } else {
            heartbeats::exchange(client, heartbeat, patience).right_future()
        };
        let answer = self.heartbeats.send(call, acknowledged, timing.heartbeat_answers()).await;
        let Some(result) = answer.transpose()? else { return Ok(None) };
        self.reachable.up(self.target, Purpose::Heartbeat);
        // A heartbeat names the last entry that the follower has acknowledged.
        if let Err(AppendError::Conflict { log_id: acknowledged, .. }) = &result {
            self.acknowledged.report_loss(acknowledged.index());
        }
        Ok(Some(result))
    }

    fn unreachable(&self, purpose: Purpose, why: &str) -> Unreachable<TypeConfig> {
        unreachable(&self.reachable, self.target, purpose, why)
    }

    /// Waits for the response to one request, for `ttl` or as long as the distance needs.
    async fn call<T>(
        &self,
        ttl: Duration,
        response: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>,
    ) -> Result<T, RpcError> {
        let why = match tokio::time::timeout(ttl.max(self.peers.timing().raft_call(self.target)), response).await {
            Ok(Ok(response)) => {
                self.reachable.up(self.target, Purpose::Vote);
                return Ok(response.into_inner());
            }
            Ok(Err(status)) => describe(&status),
            Err(_) => "no response in time".to_owned(),
        };
        Err(self.unreachable(Purpose::Vote, &why).into())
    }

    fn invalid_response(&self, error: &wire::WireError) -> RpcError {
        self.unreachable(Purpose::Vote, &error.to_string()).into()
    }
}

fn unreachable(reachable: &Reachability, target: u64, purpose: Purpose, why: &str) -> Unreachable<TypeConfig> {
    reachable.down(target, purpose, why);
    Unreachable::from_string(why)
}

impl NetStreamAppend<TypeConfig> for Link {
    fn stream_append<'s, S>(
        &'s mut self,
        mut input: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, Result<AppendResults<'s>, RpcError>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        Box::pin(async move {
            let Some(first) = input.next().await else {
                let nothing: AppendResults<'s> = Box::pin(futures::stream::empty());
                return Ok(nothing);
            };
            let (target, purpose, reachable) = (self.target, self.purpose, self.reachable.clone());
            if purpose == Purpose::Heartbeat {
                let result = self.heartbeat(first).await.map_err(|why| self.unreachable(purpose, &why))?;
                return Ok(futures::stream::iter(result.map(Ok)).boxed());
            }
            let input = outgoing::read_ahead(input);
            let unanswered = Arc::new(UnansweredAppends::default());
            let requests = outgoing::appends(first, input, &self.flush, Arc::clone(&unanswered)).map(wire::append_to);
            let fail = move |why: &str| RpcError::from(unreachable(&reachable, target, purpose, why));
            let responses = match self.own().append(requests).await {
                Ok(response) => response.into_inner(),
                Err(status) => return Err(fail(&describe(&status))),
            };
            let reachable = self.reachable.clone();
            let state = AppendResponses {
                responses,
                unanswered,
                acknowledged: self.acknowledged.clone(),
                any_received: false,
                fail: Box::new(fail),
                reachable,
                target,
                purpose,
                done: false,
            };
            let results: AppendResults<'s> = Box::pin(futures::stream::unfold(state, AppendResponses::next));
            Ok(results)
        })
    }
}

struct AppendResponses {
    responses: tonic::Streaming<pb::AppendResponse>,
    unanswered: Arc<UnansweredAppends>,
    acknowledged: Acknowledged,
    /// True once a response has come.
    any_received: bool,
    fail: Box<dyn Fn(&str) -> RpcError + Send + Sync>,
    reachable: Reachability,
    target: u64,
    purpose: Purpose,
    done: bool,
}

impl AppendResponses {
    async fn next(mut self) -> Option<(Result<AppendResult<TypeConfig>, RpcError>, Self)> {
        if self.done {
            return None;
        }
        let error = loop {
            match tokio::time::timeout(RESPONSE_TIMEOUT, self.responses.next()).await {
                Err(_) if self.unanswered.any() => break "the peer does not respond to requests".to_owned(),
                // No request is unanswered, so silence is normal.
                Err(_) => {}
                // A peer whose Raft has stopped also ends the stream like this, and without an error there would be no
                // back-off. A peer that has not responded at all has failed, whatever was sent: openraft takes an end
                // without an error for a job that is half done.
                Ok(None) if !self.any_received || self.unanswered.any() => {
                    break "the peer ended the stream".to_owned();
                }
                Ok(None) => return None,
                Ok(Some(Err(status))) => break describe(&status),
                Ok(Some(Ok(answer))) => match wire::appended_from(answer) {
                    Err(error) => break error.to_string(),
                    Ok(result) => {
                        if !std::mem::replace(&mut self.any_received, true) {
                            self.reachable.up(self.target, self.purpose);
                        }
                        self.acknowledged.compare(&result);
                        self.unanswered.answer_one();
                        return Some((Ok(result), self));
                    }
                },
            }
        };
        self.done = true;
        Some((Err((self.fail)(&error)), self))
    }
}

impl NetVote<TypeConfig> for Link {
    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let mut client = self.votes.clone();
        let response =
            self.call(option.hard_ttl().max(VOTE_TIMEOUT), client.vote(self.vote_links.encode(&request))).await?;
        wire::vote_response_from(response).map_err(|error| self.invalid_response(&error))
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        if let Some(delay) = self.election.campaign_delay() {
            return Err(Unreachable::from_string(format!("the campaign is delayed: {delay:?}")).into());
        }
        let mut client = self.votes.clone();
        let response = self.call(option.hard_ttl(), client.pre_vote(self.vote_links.encode(&request))).await?;
        wire::vote_response_from(response).map_err(|error| self.invalid_response(&error))
    }
}

impl NetTransferLeader<TypeConfig> for Link {
    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RpcError> {
        let mut client = self.votes.clone();
        self.call(option.hard_ttl(), client.transfer_leader(wire::transfer_to(&request))).await?;
        Ok(Ok(()))
    }
}

impl NetBackoff<TypeConfig> for Link {
    fn backoff(&self) -> Option<Backoff> {
        let mut delays = backoff::Backoff::new(RETRY_DELAY, MAX_RETRY_DELAY);
        Some(Backoff::new(std::iter::repeat_with(move || delays.next_delay())))
    }
}

impl NetSnapshot<TypeConfig> for Link {
    type SnapshotData = SnapshotFile;

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let file = snapshot.snapshot;
        tracing::info!(peer = self.target, path = %file.path.display(), bytes = file.size, "sending a snapshot");
        let head = pb::SnapshotHead {
            vote: Some(wire::vote_to(&vote)),
            meta: Some(wire::snapshot_meta_to(&snapshot.meta)),
            size: file.size,
        };
        let failed: Arc<Mutex<Option<std::io::Error>>> = Arc::default();
        let chunks = chunks(head, file, Arc::clone(&failed));
        let mut client = self.own();
        let call = tokio::time::timeout(option.hard_ttl(), client.install_snapshot(chunks)).fuse();
        let (call, cancel) = (std::pin::pin!(call), std::pin::pin!(cancel));
        let answer = match futures::future::select(call, cancel).await {
            futures::future::Either::Right((closed, _)) => return Err(closed.into()),
            futures::future::Either::Left((answer, _)) => answer,
        };
        if let Some(error) = failed.lock().take() {
            tracing::error!(%error, "cannot read the snapshot to send");
        }
        let response = match answer {
            Err(_) => return Err(self.unreachable(Purpose::Snapshot, "the snapshot did not arrive in time").into()),
            Ok(Err(status)) => return Err(self.unreachable(Purpose::Snapshot, &describe(&status)).into()),
            Ok(Ok(response)) => response.into_inner(),
        };
        let vote =
            wire::vote_from(response.vote).map_err(|error| self.unreachable(Purpose::Snapshot, &error.to_string()))?;
        self.reachable.up(self.target, Purpose::Snapshot);
        Ok(SnapshotResponse::new(vote))
    }
}

/// Returns the head of the snapshot and then its file in chunks. A read error cuts the stream short, which the receiver
/// notices by the size.
fn chunks(
    head: pb::SnapshotHead,
    file: SnapshotFile,
    failed: Arc<Mutex<Option<std::io::Error>>>,
) -> impl Stream<Item = pb::InstallSnapshotRequest> + Send + 'static {
    let first = pb::InstallSnapshotRequest { head: Some(head), data: Bytes::new() };
    let rest = futures::stream::unfold(None, move |open: Option<Box<dyn Read + Send>>| {
        let (file, failed) = (file.clone(), Arc::clone(&failed));
        async move {
            let disk = Arc::clone(file.disk());
            let read = run_blocking(&*disk, move || {
                let open = open.map_or_else(|| file.bytes(), Ok)?;
                let mut chunk = open.take(SNAPSHOT_CHUNK as u64);
                let mut data = Vec::with_capacity(SNAPSHOT_CHUNK);
                chunk.read_to_end(&mut data)?;
                Ok::<_, std::io::Error>((Bytes::from(data), chunk.into_inner()))
            });
            match read.await.map_err(std::io::Error::from).flatten() {
                Ok((data, _)) if data.is_empty() => None,
                Ok((data, open)) => Some((pb::InstallSnapshotRequest { head: None, data }, Some(open))),
                Err(error) => {
                    *failed.lock() = Some(error);
                    None
                }
            }
        }
    });
    futures::stream::iter([first]).chain(rest)
}
