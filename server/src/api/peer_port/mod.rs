//! The peer port: the calls of other replicas to this one. They are Raft's calls, forwarded commands, read indexes, and
//! changes of members.
//!
//! Every call except Hello is checked first ([`check`]). Clients have a port of their own.

mod check;
mod pages;

use std::{
    future::Future,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::{StreamExt as _, future::BoxFuture, stream::BoxStream};
use tenure_proto::peer::v1::{
    AppendRequest, AppendResponse, BackupHead, ChangeMembersRequest, ChangeMembersResponse, CheckFilesRequest,
    CommittedMembers, FileReport, ForwardRequest, ForwardResponse, HelloRequest, HelloResponse, InstallSnapshotRequest,
    InstallSnapshotResponse, ProgressRequest, ProgressResponse, ReadIndexRequest, ReadIndexResponse,
    SetLogLevelRequest, SetLogLevelResponse, SetRoleRequest, SetRoleResponse, TransferLeaderRequest,
    TransferLeaderResponse, Vitals, VitalsRequest, VoteRequest, VoteResponse,
    page_service_server::PageServiceServer,
    peer_service_server::{self, PeerServiceServer},
};
use tokio_util::sync::CancellationToken;
use tonic::{Extensions, Request, Response, Status, Streaming, metadata::MetadataMap};

use self::check::{CallKind, CertifiedSender};
pub(crate) use self::pages::ReadPage;
use crate::{
    base::log_level::LogLevel,
    cluster::{
        consensus::{Consensus, ProposeError},
        members::{self, Members},
        peer::{HEARTBEAT, KEEP_ALIVE, MAX_MESSAGE},
    },
    config::Addresses,
    ports::{
        admission::{BodyRule, Budget, Busy, Caller, CallsLayer, HTTP2_PREFACE_BYTES, Port, Rules},
        net::Incoming,
    },
    replica::{
        applied::AppliedState,
        write::{Proposer, forward},
    },
    storage::{
        identity::Identity,
        wire::format::{OLDEST_SERVED, VERSION},
    },
};

/// The largest number of calls under way on one connection. A peer needs a handful, and each heartbeat is a call.
const MAX_STREAMS: u32 = 256;
const MAX_HEADERS: u32 = 16 << 10;
/// The largest number of pending resets. A peer that struggles abandons heartbeats and votes all the time, which is no
/// attack.
const MAX_PENDING_RESETS: usize = 4096;
const MAX_LOCAL_RESETS: usize = 1024;

/// The time for the first bytes of HTTP/2, which a peer sends as soon as it is connected.
const PREFACE_TIMEOUT: Duration = Duration::from_secs(5);
/// The time in which a peer must take some of the written bytes. Keep-alive notices a dead peer earlier, unless its
/// messages cannot be written either.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// The time in which calls under way may finish on shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(100);

/// Returns the rules for connections to the peer port. Replicas may share an address, so one source may have half of
/// the connections.
pub(crate) fn rules(connections: usize) -> Rules {
    Rules {
        port: "peer",
        connections,
        per_source: connections.div_ceil(2),
        first_bytes: (HTTP2_PREFACE_BYTES, PREFACE_TIMEOUT),
        write_timeout: WRITE_TIMEOUT,
        // A connection for votes may have no call for months. It is closed only when another one needs its place.
        idle: None,
        busy: Busy::WithCalls,
        unfinished: MAX_UNFINISHED,
        // Connections and streams bound the calls already.
        calls: usize::MAX,
        standby: None,
    }
}

/// The largest number of bytes in unfinished requests: two of the largest messages. Raft sends a follower one large
/// append at a time.
const MAX_UNFINISHED: Budget = Budget { connection: 128 << 20, source: 128 << 20, port: 128 << 20 };
/// The time in which a message must arrive completely. The largest one takes 18 s at 30 Mbit/s.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// The largest message of a call that carries neither entries nor snapshots nor commands.
const MAX_SMALL_MESSAGE: usize = 64 << 10;

fn body_rule(path: &str) -> BodyRule {
    let stream = ["Append", "InstallSnapshot", "Forward"]
        .iter()
        .any(|call| path.strip_prefix("/tenure.peer.v1.PeerService/") == Some(call));
    let max_bytes = if stream { MAX_MESSAGE } else { MAX_SMALL_MESSAGE };
    BodyRule { stream, is_framed: true, max_bytes, timeout: REQUEST_TIMEOUT }
}

/// The gRPC service of the peer port.
#[derive(Clone)]
pub(crate) struct PeerService {
    identity: Identity,
    consensus: Consensus,
    forward: Arc<dyn Fn(Streaming<ForwardRequest>) -> ForwardResponses + Send + Sync>,
    /// `None`: the service has only Raft's calls.
    members: Option<Members>,
    advertise: Addresses,
    refusal_logged: Arc<AtomicBool>,
    own: OwnState,
}

/// The parts of this replica that other replicas ask about, beside Raft.
#[derive(Clone, Default)]
pub(crate) struct OwnState {
    pub(crate) applied: Option<Arc<AppliedState>>,
    /// The state from which this replica may found a cluster.
    pub(crate) restored: Option<BackupHead>,
    pub(crate) log_level: Option<LogLevel>,
    pub(crate) read_page: Option<ReadPage>,
    /// `None`: the replica has read no files at its start.
    pub(crate) check_files: Option<CheckFiles>,
}

pub(crate) type CheckFiles = Arc<dyn Fn() -> BoxFuture<'static, FileReport> + Send + Sync>;

type ForwardResponses = BoxStream<'static, Result<ForwardResponse, Status>>;

impl PeerService {
    pub(crate) fn new(
        identity: Identity,
        consensus: Consensus,
        proposer: Proposer,
        members: Members,
        advertise: Addresses,
    ) -> Self {
        let forward = move |requests| forward::serve(&proposer, requests);
        Self {
            identity,
            consensus,
            forward: Arc::new(forward),
            members: Some(members),
            advertise,
            refusal_logged: Arc::default(),
            own: OwnState::default(),
        }
    }

    /// Returns the same service, which also answers about these parts.
    pub(crate) fn with(self, own: OwnState) -> Self {
        Self { own, ..self }
    }

    /// Creates a service that has only Raft's calls.
    #[cfg(test)]
    pub(crate) fn raft_only(identity: Identity, consensus: Consensus, advertise: Addresses) -> Self {
        let forward = |_| -> ForwardResponses { Box::pin(futures::stream::empty()) };
        Self {
            identity,
            consensus,
            forward: Arc::new(forward),
            members: None,
            advertise,
            refusal_logged: Arc::default(),
            own: OwnState::default(),
        }
    }

    fn members(&self) -> Result<&Members, Status> {
        self.members.as_ref().ok_or_else(|| Status::unimplemented("this replica serves only Raft calls"))
    }

    /// Checks that a call is meant for this replica and comes from a member. Returns the sender, as its certificate
    /// names it.
    async fn check(
        &self,
        metadata: &MetadataMap,
        extensions: &Extensions,
        kind: CallKind,
    ) -> Result<CertifiedSender, Status> {
        let sender = sender_of(extensions);
        sender.check_metadata(metadata)?;
        let verdict = check::check(metadata, &self.identity, &self.consensus.leadership().current(), kind);
        match &verdict {
            check::Verdict::Join(cluster) => {
                self.identity.join(cluster).await.map_err(|error| Status::failed_precondition(format!("{error:#}")))?;
            }
            check::Verdict::NotThatReplica { cluster, why } => {
                if let Some(members) = &self.members {
                    members.note_expected_by(cluster);
                }
                if !self.refusal_logged.swap(true, Ordering::Relaxed) {
                    tracing::error!(why, "not serving as this member");
                }
            }
            check::Verdict::OldCaller { cluster, node, .. } => {
                if let Some(members) = &self.members {
                    members.note_old_caller(cluster, *node);
                }
            }
            _ => {}
        }
        Result::from(verdict).map(|()| sender)
    }
}

/// Serves the peer port until `shutdown` resolves. Calls under way may then finish within [`SHUTDOWN_TIMEOUT`], and all
/// connections are closed after that. Append streams never end by themselves, and a connection that outlived its
/// replica would look like a live peer.
pub(crate) async fn serve(
    incoming: Incoming,
    port: Arc<Port>,
    service: PeerService,
    shutdown: impl Future<Output = ()> + Send,
) -> Result<(), tonic::transport::Error> {
    let pages = PageServiceServer::new(service.clone());
    let service =
        PeerServiceServer::new(service).max_decoding_message_size(MAX_MESSAGE).max_encoding_message_size(MAX_MESSAGE);
    let draining = CancellationToken::new();
    let connections = CloseOnDrop(Arc::clone(&port));
    let server = tonic::transport::Server::builder()
        // tonic switches hyper's own limits off unless they are set here.
        .max_concurrent_streams(MAX_STREAMS)
        .http2_max_pending_accept_reset_streams(Some(MAX_PENDING_RESETS))
        .http2_max_local_error_reset_streams(Some(MAX_LOCAL_RESETS))
        .http2_max_header_list_size(MAX_HEADERS)
        .http2_keepalive_interval(Some(KEEP_ALIVE))
        .http2_keepalive_timeout(Some(KEEP_ALIVE))
        .initial_stream_window_size(4 << 20)
        .initial_connection_window_size(8 << 20)
        .layer(CallsLayer { rule: body_rule, is_priority: |_| true, add_reason: None, unread: None })
        .add_service(service)
        .add_service(pages)
        .serve_with_incoming_shutdown(port.guard(incoming), draining.clone().cancelled_owned());
    let mut server = std::pin::pin!(server);
    tokio::select! {
        served = &mut server => return served,
        () = shutdown => draining.cancel(),
    }
    if let Ok(served) = tokio::time::timeout(SHUTDOWN_TIMEOUT, &mut server).await {
        return served;
    }
    drop(connections);
    server.await
}

/// Closes the connections of a port when it is dropped, because the server's own tasks would keep them open.
struct CloseOnDrop(Arc<Port>);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.end_all();
    }
}

fn sender_of(extensions: &Extensions) -> CertifiedSender {
    let owner = extensions.get::<Caller>().and_then(Caller::certificate_owner);
    CertifiedSender::of(owner.and_then(Result::ok))
}

fn refused(error: ProposeError) -> Status {
    match error {
        ProposeError::NotLeader => Status::failed_precondition(error.to_string()),
        ProposeError::Unknown => Status::unknown(error.to_string()),
        ProposeError::Stopped(_) => Status::unavailable(error.to_string()),
    }
}

#[tonic::async_trait]
impl peer_service_server::PeerService for PeerService {
    type AppendStream = BoxStream<'static, Result<AppendResponse, Status>>;
    async fn append(&self, request: Request<Streaming<AppendRequest>>) -> Result<Response<Self::AppendStream>, Status> {
        let sender = self.check(request.metadata(), request.extensions(), CallKind::Follow).await?;
        let is_heartbeat = request.metadata().contains_key(HEARTBEAT);
        let replica_id = check::replica_id_of_caller(request.metadata());
        let mut requests = request
            .into_inner()
            .map(move |request| request.and_then(|request| sender.check_vote(request.vote.as_ref()).map(|()| request)));
        if is_heartbeat {
            let heartbeat =
                requests.next().await.ok_or_else(|| Status::invalid_argument("a heartbeat is missing"))??;
            let answer = self.consensus.heartbeat(&replica_id, heartbeat).await;
            // A request that is dropped before its end is reset.
            requests.next().await;
            return Ok(Response::new(futures::stream::iter([answer]).boxed()));
        }
        Ok(Response::new(self.consensus.append(replica_id, requests)))
    }

    async fn vote(&self, request: Request<VoteRequest>) -> Result<Response<VoteResponse>, Status> {
        let sender = self.check(request.metadata(), request.extensions(), CallKind::of_vote(request.get_ref())).await?;
        sender.check_vote(request.get_ref().vote.as_ref())?;
        self.consensus.vote(request.into_inner()).await.map(Response::new)
    }

    async fn pre_vote(&self, request: Request<VoteRequest>) -> Result<Response<VoteResponse>, Status> {
        let sender = self.check(request.metadata(), request.extensions(), CallKind::of_vote(request.get_ref())).await?;
        sender.check_vote(request.get_ref().vote.as_ref())?;
        self.consensus.pre_vote(request.into_inner()).await.map(Response::new)
    }

    async fn transfer_leader(
        &self,
        request: Request<TransferLeaderRequest>,
    ) -> Result<Response<TransferLeaderResponse>, Status> {
        let sender = self.check(request.metadata(), request.extensions(), CallKind::Other).await?;
        sender.check_vote(request.get_ref().from.as_ref())?;
        self.consensus.take_over(request.into_inner()).await.map(Response::new)
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<InstallSnapshotRequest>>,
    ) -> Result<Response<InstallSnapshotResponse>, Status> {
        let sender = self.check(request.metadata(), request.extensions(), CallKind::Follow).await?;
        let replica_id = check::replica_id_of_caller(request.metadata());
        let chunks = request.into_inner().map(move |chunk| {
            chunk.and_then(|chunk| match &chunk.head {
                Some(head) => sender.check_vote(head.vote.as_ref()).map(|()| chunk),
                None => Ok(chunk),
            })
        });
        self.consensus.install_snapshot(&replica_id, chunks).await.map(Response::new)
    }

    type ForwardStream = ForwardResponses;
    async fn forward(
        &self,
        request: Request<Streaming<ForwardRequest>>,
    ) -> Result<Response<Self::ForwardStream>, Status> {
        self.check(request.metadata(), request.extensions(), CallKind::Other).await?;
        Ok(Response::new((self.forward)(request.into_inner())))
    }

    async fn read_index(&self, request: Request<ReadIndexRequest>) -> Result<Response<ReadIndexResponse>, Status> {
        self.check(request.metadata(), request.extensions(), CallKind::Other).await?;
        let read_log_id = self.consensus.read_log_id().await.map_err(refused)?;
        Ok(Response::new(ReadIndexResponse { read_log_id: Some(read_log_id) }))
    }

    async fn progress(&self, request: Request<ProgressRequest>) -> Result<Response<ProgressResponse>, Status> {
        self.check(request.metadata(), request.extensions(), CallKind::Other).await?;
        let members = self.members()?;
        let members = if request.get_ref().examine { members.examine_here().await } else { members.progress_here() };
        Ok(Response::new(ProgressResponse { members: members.ok_or_else(|| refused(ProposeError::NotLeader))? }))
    }

    async fn get_vitals(&self, request: Request<VitalsRequest>) -> Result<Response<Vitals>, Status> {
        // The check would make this replica join a cluster whose founding may not be on any disk yet.
        if self.identity.cluster_id().is_none() {
            return Err(Status::failed_precondition("this replica does not belong to a cluster yet"));
        }
        self.check(request.metadata(), request.extensions(), CallKind::Compare).await?;
        let vitals = self.members()?.tell_vitals(request.into_inner()).await;
        vitals.map(Response::new).ok_or_else(|| Status::unavailable("this replica is shutting down, or was removed"))
    }

    async fn change_members(
        &self,
        request: Request<ChangeMembersRequest>,
    ) -> Result<Response<ChangeMembersResponse>, Status> {
        self.check(request.metadata(), request.extensions(), CallKind::Other).await?;
        Ok(Response::new(members::serve(self.members()?, request.into_inner()).await))
    }

    async fn compare_members(&self, request: Request<CommittedMembers>) -> Result<Response<CommittedMembers>, Status> {
        self.check(request.metadata(), request.extensions(), CallKind::Compare).await?;
        self.consensus.heard_members(request.get_ref()).map_err(|error| Status::invalid_argument(error.to_string()))?;
        Ok(Response::new(self.consensus.committed_members()))
    }

    async fn set_role(&self, request: Request<SetRoleRequest>) -> Result<Response<SetRoleResponse>, Status> {
        // An empty replica must not join yet: if it were not added after all, it would pass for a removed member.
        let sender = sender_of(request.extensions());
        sender.check_metadata(request.metadata())?;
        let known = self.consensus.leadership().current();
        Result::from(check::check(request.metadata(), &self.identity, &known, CallKind::Follow))?;
        let stored = self.identity.set_becomes_voter(request.get_ref().becomes_voter).await;
        stored.map_err(|error| Status::internal(error.to_string()))?;
        Ok(Response::new(SetRoleResponse {}))
    }

    async fn set_log_level(
        &self,
        request: Request<SetLogLevelRequest>,
    ) -> Result<Response<SetLogLevelResponse>, Status> {
        self.check(request.metadata(), request.extensions(), CallKind::Other).await?;
        let SetLogLevelRequest { level, duration_ms } = request.into_inner();
        let embedded =
            || Status::failed_precondition("this replica is embedded in another program, which controls logging");
        let log_level = self.own.log_level.as_ref().ok_or_else(embedded)?;
        log_level.set_for(&level, Duration::from_millis(duration_ms)).map_err(Status::invalid_argument)?;
        Ok(Response::new(SetLogLevelResponse {}))
    }

    async fn check_files(&self, request: Request<CheckFilesRequest>) -> Result<Response<FileReport>, Status> {
        // As in `get_vitals`, the check must not make this replica join a cluster.
        let Some(check_files) = self.own.check_files.as_ref().filter(|_| self.identity.cluster_id().is_some()) else {
            return Ok(Response::new(FileReport::default()));
        };
        self.check(request.metadata(), request.extensions(), CallKind::Compare).await?;
        Ok(Response::new(check_files().await))
    }

    async fn hello(&self, _: Request<HelloRequest>) -> Result<Response<HelloResponse>, Status> {
        let Addresses { client, peer, http, .. } = self.advertise.clone();
        Ok(Response::new(HelloResponse {
            node_id: self.identity.node_id(),
            replica_id: self.identity.replica_id().to_owned(),
            cluster_id: self.identity.cluster_id().map(|id| id.to_string()).unwrap_or_default(),
            peer_address: peer,
            client_address: client,
            http_address: http,
            version: tenure_text::version::reported(),
            supported_version: VERSION,
            needed_version: self.own.applied.as_ref().map_or(0, |state| state.version()),
            oldest_served_version: OLDEST_SERVED,
            restored: self.own.restored.clone(),
            checks_files: self.own.check_files.is_some(),
            is_unconfirmed: self.consensus.is_unconfirmed(),
            process_id: self.members.as_ref().map_or(0, Members::process_id),
            ..self.members.as_ref().map(Members::bootstrap_facts).unwrap_or_default()
        }))
    }
}
