//! The long-lived stream on which a replica sends commands to the raft leader: [`Forwarder`] sends them, and [`serve`]
//! answers.
//!
//! A message carries whatever is there, and only routine commands wait for more to come. This module never puts a
//! command on a second stream. When a stream breaks, the outcomes of its commands are unknown, and the `Router` decides
//! what to do.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use futures::{Stream, StreamExt, stream::BoxStream};
use tenure_proto::peer::v1::{self as peer, ForwardRequest, ForwardResponse, Job as WireJob, JobResult, job_result};
use tokio::{
    runtime::Handle,
    sync::{mpsc, watch},
};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::{
    proposer::Proposer,
    queue::{CommandQueue, QueuedCommand},
    reply::{Reply, ReplyBatch, SubmitFailure, SubmitResult},
    rules::{self, Violation},
};
use crate::{
    base::{
        backoff::{Backoff, RETRY_DELAY},
        telemetry::Span,
    },
    cluster::{
        consensus::{LeadershipWatch, RaftLeadership},
        peer::{Node, Peers},
    },
    ports::admission::SourceKey,
    storage::wire::nature::Class,
};

/// The largest number of commands in a message. The limit on its bytes is below every limit on a message between
/// replicas.
const MAX_MESSAGE_JOBS: usize = 4_096;
const MAX_MESSAGE_BYTES: usize = 1 << 20;

/// The number of messages that may wait for the stream. More would only hide that the raft leader is behind.
const MAX_QUEUED_MESSAGES: usize = 4;

/// The time in which a stream must be open. A raft leader that is near and takes longer has most likely failed.
const OPEN_TIMEOUT: Duration = Duration::from_millis(500);

/// The longest delay between attempts to open a stream.
const MAX_RETRY_DELAY: Duration = Duration::from_millis(320);

/// The stream of this replica to the raft leader, whichever replica that is.
pub(super) struct Forwarder {
    pub(super) queue: CommandQueue,
    /// True while a stream to the raft leader is open.
    pub(super) is_connected: watch::Sender<bool>,
    peers: Peers,
    max_unanswered: usize,
    /// The runtime that serves the calls of this replica, if that is on another thread.
    clients: Option<Handle>,
}

impl Forwarder {
    /// Creates a closed forwarder. `limit` bounds the commands that wait in each class, and also those that are
    /// unanswered.
    pub(super) fn new(peers: Peers, limit: usize, clients: Option<Handle>) -> Self {
        let queue = CommandQueue::for_calls(limit, clients.as_ref());
        Self { queue, is_connected: watch::Sender::new(false), peers, max_unanswered: limit, clients }
    }

    /// Waits until a stream to the raft leader is open.
    pub(super) async fn until_connected(&self) {
        // The sender lives in `self`.
        let _ = self.is_connected.subscribe().wait_for(|is_connected| *is_connected).await;
    }

    /// Forwards commands until `stopping` is cancelled.
    pub(super) async fn run(&self, me: u64, mut leadership: LeadershipWatch, stopping: &CancellationToken) {
        let carry = async {
            let mut backoff = Backoff::new(RETRY_DELAY, MAX_RETRY_DELAY);
            loop {
                let Some((id, node)) = remote_leader(&leadership.mark_seen(), me) else {
                    if leadership.changed().await.is_err() {
                        return;
                    }
                    backoff.reset();
                    continue;
                };
                self.queue.open();
                // The stream ends only when another replica leads, not at every change of the cluster.
                let mut watching = leadership.clone();
                let another_leads = watching.wait_for(|now| remote_leader(now, me).is_none_or(|(now, _)| now != id));
                let result = tokio::select! {
                    result = self.run_stream(id, &node) => result,
                    _ = another_leads => Ok(()),
                };
                self.is_connected.send_replace(false);
                // Commands that were not sent yet are for the next raft leader, and their senders will find it.
                self.queue.close(SubmitFailure::NotLeader);
                match result {
                    Ok(()) => backoff.reset(),
                    Err(error) => {
                        tracing::debug!(raft_leader = id, error = %error.message(), "the stream to the Raft leader broke");
                        // Commands that come during this delay fail at once, so that their senders can look for another
                        // raft leader.
                        tokio::select! {
                            () = tokio::time::sleep(backoff.next_delay()) => {}
                            _ = leadership.changed() => {}
                        }
                    }
                }
            }
        };
        tokio::select! {
            () = carry => {}
            () = stopping.cancelled() => {}
        }
        self.queue.close(SubmitFailure::Stopped);
    }

    /// Opens a stream to the raft leader and forwards commands on it until it breaks.
    async fn run_stream(&self, id: u64, node: &Node) -> Result<(), Status> {
        let mut client = self.peers.dial(id, node);
        let (out, messages) = mpsc::channel(MAX_QUEUED_MESSAGES);
        let patience = self.peers.timing().patience_with(id, OPEN_TIMEOUT);
        let opening = tokio::time::timeout(patience, client.forward(ReceiverStream::new(messages)));
        let mut results = opening.await.map_err(|_| Status::deadline_exceeded("not opened in time"))??.into_inner();
        self.is_connected.send_replace(true);
        let mut unanswered = Unanswered::default();
        loop {
            tokio::select! {
                biased;
                message = results.message() => {
                    let message = message?.ok_or_else(|| Status::unavailable("the Raft leader ended the stream"))?;
                    let mut replies = ReplyBatch::new(self.clients.as_ref());
                    for result in message.results {
                        unanswered.answer(result, &mut replies)?;
                    }
                }
                room = self.room(&out, &unanswered) => {
                    let (permit, room) = room?;
                    let jobs = match room {
                        Room::All => self.queue.drain(MAX_MESSAGE_JOBS, MAX_MESSAGE_BYTES),
                        Room::PriorityOnly => self.queue.drain_priority(MAX_MESSAGE_JOBS, MAX_MESSAGE_BYTES),
                    };
                    if !jobs.is_empty() {
                        let jobs = jobs.into_iter().map(|job| WireJob {
                            command: Some((*job.command).clone()),
                            source: job.source.0,
                            traceparent: job.reply.span.as_ref().map(Span::traceparent).unwrap_or_default(),
                            routine: job.reply.is_routine,
                            id: unanswered.add(job),
                        });
                        permit.send(ForwardRequest { jobs: jobs.collect() });
                    }
                }
            }
        }
    }

    /// Resolves when there are commands, and room for them. Unanswered ordinary commands take no room from renewals.
    async fn room<'a>(
        &self,
        out: &'a mpsc::Sender<ForwardRequest>,
        unanswered: &Unanswered,
    ) -> Result<(mpsc::Permit<'a, ForwardRequest>, Room), Status> {
        if unanswered.priority >= self.max_unanswered {
            std::future::pending::<()>().await;
        }
        let permit = out.reserve().await.map_err(|_| Status::unavailable("the stream is closed"))?;
        Ok(if unanswered.ordinary >= self.max_unanswered {
            self.queue.wait_priority().await;
            (permit, Room::PriorityOnly)
        } else {
            self.queue.wait().await;
            (permit, Room::All)
        })
    }
}

/// The classes of which more commands may be sent.
enum Room {
    All,
    PriorityOnly,
}

/// Returns the raft leader, if it is another replica.
fn remote_leader(leadership: &RaftLeadership, me: u64) -> Option<(u64, Node)> {
    let id = leadership.raft_leader.filter(|id| *id != me)?;
    Some((id, leadership.nodes.get(&id)?.node.clone()))
}

/// The commands on a stream that have no result yet, by id. When they are dropped with the stream, their senders learn
/// that the outcome is unknown.
#[derive(Default)]
struct Unanswered {
    /// The id of the oldest command.
    base: u64,
    replies: VecDeque<Option<(Class, Reply)>>,
    /// The number of priority commands.
    priority: usize,
    /// The number of ordinary commands.
    ordinary: usize,
}

impl Unanswered {
    fn count(&mut self, class: Class) -> &mut usize {
        match class {
            Class::Priority => &mut self.priority,
            Class::Ordinary => &mut self.ordinary,
        }
    }

    fn add(&mut self, job: QueuedCommand) -> u64 {
        let class = job.class;
        *self.count(class) += 1;
        self.replies.push_back(Some((class, job.reply)));
        self.base + self.replies.len() as u64 - 1
    }

    fn answer(&mut self, result: JobResult, replies: &mut ReplyBatch<'_>) -> Result<(), Status> {
        let index = result.id.checked_sub(self.base).and_then(|index| usize::try_from(index).ok());
        let reply = index.and_then(|index| self.replies.get_mut(index)?.take());
        let (class, reply) = reply.ok_or_else(|| Status::internal("the Raft leader sent an unexpected response"))?;
        *self.count(class) -= 1;
        replies.send(reply, result_from_wire(result.result));
        while let Some(None) = self.replies.front() {
            self.replies.pop_front();
            self.base += 1;
        }
        Ok(())
    }
}

fn result_from_wire(result: Option<job_result::Result>) -> SubmitResult {
    match result {
        Some(job_result::Result::Outcome(outcome)) => Ok(outcome),
        Some(job_result::Result::Error(error)) => Err(match job_result::Error::try_from(error) {
            Ok(job_result::Error::NotLeader) => SubmitFailure::NotLeader,
            Ok(job_result::Error::Overloaded) => SubmitFailure::Overloaded,
            _ => SubmitFailure::Unknown,
        }),
        Some(job_result::Result::Violations(peer::Violations { violations })) => {
            let violation = |peer::Violation { field, description }| Violation { field, description };
            Err(SubmitFailure::Invalid(violations.into_iter().map(violation).collect()))
        }
        None => Err(SubmitFailure::Unknown),
    }
}

fn result_to_wire(id: u64, result: SubmitResult) -> JobResult {
    let error = |error: job_result::Error| job_result::Result::Error(error.into());
    let result = match result {
        Ok(outcome) => job_result::Result::Outcome(outcome),
        Err(SubmitFailure::NotLeader | SubmitFailure::Stopped | SubmitFailure::Unwanted) => {
            error(job_result::Error::NotLeader)
        }
        Err(SubmitFailure::Overloaded) => error(job_result::Error::Overloaded),
        Err(SubmitFailure::Unknown) => error(job_result::Error::OutcomeUnknown),
        Err(SubmitFailure::Invalid(violations)) => {
            let violation = |Violation { field, description }| peer::Violation { field, description };
            job_result::Result::Violations(peer::Violations {
                violations: violations.into_iter().map(violation).collect(),
            })
        }
    };
    JobResult { id, result: Some(result) }
}

/// Handles `PeerService.Forward` on the raft leader. It answers in any order, and batches the results that are ready.
/// The stream ends when the peer has ended its side and everything is answered, or at an error of the peer.
pub(crate) fn serve<S>(proposer: &Proposer, requests: S) -> BoxStream<'static, Result<ForwardResponse, Status>>
where
    S: Stream<Item = Result<ForwardRequest, Status>> + Send + Unpin + 'static,
{
    let (tx, rx) = mpsc::unbounded_channel();
    let responses = ForwardResponses { proposer: proposer.clone(), requests: Some(requests), tx, rx, unanswered: 0 };
    futures::stream::unfold(responses, ForwardResponses::next).boxed()
}

struct ForwardResponses<S> {
    proposer: Proposer,
    /// The requests of the peer. `None`: it has ended its side.
    requests: Option<S>,
    tx: mpsc::UnboundedSender<(u64, SubmitResult)>,
    rx: mpsc::UnboundedReceiver<(u64, SubmitResult)>,
    unanswered: usize,
}

impl<S: Stream<Item = Result<ForwardRequest, Status>> + Send + Unpin> ForwardResponses<S> {
    async fn next(mut self) -> Option<(Result<ForwardResponse, Status>, Self)> {
        let mut ready = Vec::new();
        loop {
            let open = self.requests.is_some();
            let request = async {
                match &mut self.requests {
                    Some(requests) => requests.next().await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                n = self.rx.recv_many(&mut ready, MAX_MESSAGE_JOBS), if self.unanswered > 0 => {
                    self.unanswered -= n;
                    let results = ready.drain(..).map(|(id, result)| result_to_wire(id, result)).collect();
                    return Some((Ok(ForwardResponse { results }), self));
                }
                request = request, if open => match request {
                    Some(Ok(request)) => self.enqueue(request),
                    // The peer is gone, so nobody could receive an error.
                    Some(Err(_)) => return None,
                    None => self.requests = None,
                },
                else => return None,
            }
        }
    }

    fn enqueue(&mut self, request: ForwardRequest) {
        for job in request.jobs {
            self.unanswered += 1;
            let mut reply = Reply::to_stream(job.id, self.tx.clone());
            reply.span = self.proposer.tracer().remote(&job.traceparent);
            reply.is_routine = job.routine;
            let command = job.command.unwrap_or_default();
            // A command that no client may send, or that no replica can apply, must never reach the log.
            match rules::check(&command, self.proposer.limits()) {
                Ok(()) => self.proposer.enqueue(Arc::new(command), SourceKey(job.source), reply),
                Err(violations) => reply.send(Err(SubmitFailure::Invalid(violations))),
            }
        }
    }
}
