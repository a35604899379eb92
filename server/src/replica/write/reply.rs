//! The way of a command's result back to its sender.

use std::sync::Weak;

use tenure_proto::peer::v1::Outcome;
use tokio::{
    runtime::Handle,
    sync::{mpsc, oneshot},
};

use super::rules::Violation;
use crate::base::telemetry::Span;

/// The reason for a missing outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum SubmitFailure {
    /// The command was not applied and never will be. It has to go to the present raft leader.
    NotLeader,
    /// The command was not applied, because the queue is full.
    Overloaded,
    /// The command may or may not have been applied.
    Unknown,
    /// The command was not applied, because this replica is shutting down.
    Stopped,
    /// The command was not applied and never will be, because nobody wants it any more.
    Unwanted,
    /// The command was not applied and never will be, because it breaks rules.
    Invalid(Vec<Violation>),
}

pub(super) type SubmitResult = Result<Outcome, SubmitFailure>;

/// The obligation to answer one command. A reply that is dropped without a result says that the outcome is unknown.
#[derive(Debug)]
pub(super) struct Reply {
    sender: Option<ReplySender>,
    /// The span of the call that waits for the reply, if that call is traced.
    pub(super) span: Option<Span>,
    /// True if the reply may come a moment later, so that the command can share the entry of others.
    pub(super) is_routine: bool,
    /// The call with whose end the command becomes unwanted, although its receiver goes on.
    pub(super) wanted_by: Option<Weak<()>>,
}

#[derive(Debug)]
enum ReplySender {
    /// The sender to a call at this replica.
    Call(oneshot::Sender<SubmitResult>),
    /// The sender to a stream of another replica, where ids tell the commands apart.
    Stream { id: u64, tx: mpsc::UnboundedSender<(u64, SubmitResult)> },
}

impl Reply {
    /// Creates a reply for a call at this replica.
    pub(super) fn to_call() -> (Self, oneshot::Receiver<SubmitResult>) {
        let (tx, rx) = oneshot::channel();
        (Self { sender: Some(ReplySender::Call(tx)), span: None, is_routine: false, wanted_by: None }, rx)
    }

    /// Creates a reply for one command of a stream. The channel needs no bound of its own, because it holds no more
    /// than the queue admits.
    pub(super) fn to_stream(id: u64, tx: mpsc::UnboundedSender<(u64, SubmitResult)>) -> Self {
        Self { sender: Some(ReplySender::Stream { id, tx }), span: None, is_routine: false, wanted_by: None }
    }

    pub(super) fn send(mut self, result: SubmitResult) {
        self.deliver(result);
    }

    /// Tells whether the receiver is a call at this replica.
    pub(super) const fn is_for_call(&self) -> bool {
        matches!(self.sender, Some(ReplySender::Call(_)))
    }

    /// Tells whether the receiver or its call is gone.
    pub(super) fn is_unwanted(&self) -> bool {
        if self.wanted_by.as_ref().is_some_and(|call| call.strong_count() == 0) {
            return true;
        }
        match &self.sender {
            Some(ReplySender::Call(tx)) => tx.is_closed(),
            Some(ReplySender::Stream { tx, .. }) => tx.is_closed(),
            None => true,
        }
    }

    fn deliver(&mut self, result: SubmitResult) {
        // The receiver may be gone, and then nobody needs the result.
        match self.sender.take() {
            Some(ReplySender::Call(tx)) => drop(tx.send(result)),
            Some(ReplySender::Stream { id, tx }) => drop(tx.send((id, result))),
            None => {}
        }
    }
}

impl Drop for Reply {
    fn drop(&mut self) {
        self.deliver(Err(SubmitFailure::Unknown));
    }
}

/// The replies to the commands of one entry, or of one message.
///
/// Each reply wakes a task, and waking a task on another thread takes a system call. So the replies to calls that are
/// served on another thread go there together, and wake their tasks from there.
#[derive(Debug)]
pub(super) struct ReplyBatch<'a> {
    /// The runtime that serves calls. `None`: it is on this thread.
    clients: Option<&'a Handle>,
    for_clients: Vec<(Reply, SubmitResult)>,
}

impl<'a> ReplyBatch<'a> {
    pub(super) const fn new(clients: Option<&'a Handle>) -> Self {
        Self { clients, for_clients: Vec::new() }
    }

    pub(super) fn send(&mut self, reply: Reply, result: SubmitResult) {
        if self.clients.is_some() && reply.is_for_call() {
            self.for_clients.push((reply, result));
        } else {
            reply.send(result);
        }
    }
}

impl Drop for ReplyBatch<'_> {
    fn drop(&mut self) {
        let send =
            |replies: Vec<(Reply, SubmitResult)>| replies.into_iter().for_each(|(reply, result)| reply.send(result));
        let replies = std::mem::take(&mut self.for_clients);
        match self.clients {
            Some(clients) if replies.len() > 1 => drop(clients.spawn(async move { send(replies) })),
            _ => send(replies),
        }
    }
}
