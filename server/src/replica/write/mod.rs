//! The write path: the [`Router`] of each replica brings a command to the raft leader, whose [`Proposer`] turns many
//! commands into one entry.
//!
//! - `queue.rs`: the bounded queue in front of both
//! - `reply.rs`: brings each result back to its sender
//! - `notify.rs`: wakes the task that drains a queue, once for many commands
//! - `proposer.rs`: drains the queue into one entry at a time, and proposes ticks
//! - `batching`: the pure policy that decides when queued commands become an entry
//! - `lease_clock.rs`: the stamps of entries
//! - `forward.rs`: brings the commands of followers to the raft leader, in batches over one long-lived stream
//! - `version.rs`: keeps commands from members that cannot read them
//! - `metrics.rs`: the metrics and the spans of entries
//! - `rules.rs`: the rules that a command must obey to get into the log

mod batching;
pub(crate) mod forward;
mod lease_clock;
mod metrics;
mod notify;
mod proposer;
mod queue;
mod reply;
pub(crate) mod rules;
#[cfg(test)]
mod tests;
mod timeout;
mod version;

use std::{
    collections::HashMap,
    pin::pin,
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;
use rand::{SeedableRng, rngs::SmallRng};
use tenure_proto::peer::{
    v1 as peer,
    v1::{Command, Outcome},
};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

pub(crate) use proposer::Proposer;

use self::{
    forward::Forwarder,
    reply::{Reply, SubmitFailure},
    timeout::CommandTimeout,
    version::VersionGate,
};
use crate::{
    base::{backoff::Backoff, telemetry::Span},
    cluster::{consensus::Consensus, peer::Peers},
    config::ServiceLimits,
    ports::admission::SourceKey,
    storage::wire::nature::{Nature, Quota, Repeat},
};

/// The delay after a first failed attempt. It is short because a replica may know the raft leader a moment before the
/// queue to that one is open.
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(1);
/// The longest delay between attempts while the raft leader stays the same.
const MAX_RETRY_DELAY: Duration = Duration::from_millis(160);

/// Brings commands to the raft leader, wherever it is. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Router {
    shared: Arc<Shared>,
    /// The source of clients whose share of the queues the commands use.
    source: SourceKey,
    /// The sender that every command carries into the log.
    sender: Sender,
    /// The span of the call from which the commands come, if that call is traced.
    span: Option<Span>,
    /// True if the commands may wait a moment for others, to share their entry.
    is_routine: bool,
    /// The call from which the commands come, if they can outlive it.
    call: Option<Weak<()>>,
}

/// Exists while a call waits for the outcome of its command. See [`Router::during`].
#[derive(Default)]
pub(crate) struct OpenCall(Arc<()>);

/// The sender of commands: its authenticated name, and its quotas. The default is a sender that nobody authenticated.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sender {
    /// The name of the sender, for example `user:alice`.
    pub(crate) principal: Option<Bytes>,
    pub(crate) quota: Option<peer::Quota>,
    /// The quotas of namespaces, by their names.
    pub(crate) namespace_quotas: Option<Arc<HashMap<String, peer::Quota>>>,
}

impl Sender {
    /// Adds the sender to a command.
    fn stamp(&self, command: &mut Command) {
        let Some(principal) = &self.principal else { return };
        command.principal = principal.clone();
        let nature = Nature::of(command);
        if nature.quota == Quota::Counts {
            let of_namespace = nature.key.and_then(|key| self.namespace_quotas.as_ref()?.get(&key.namespace).copied());
            (command.principal_quota, command.namespace_quota) = (self.quota, of_namespace);
        }
    }
}

struct Shared {
    consensus: Consensus,
    proposer: Proposer,
    forwarder: Forwarder,
    versions: VersionGate,
    rng: Mutex<SmallRng>,
    /// The token that the end of [`Router::run`] cancels.
    stopped: CancellationToken,
}

/// An error that says what the caller may conclude about its command.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SubmitError {
    /// The command was not applied, because a queue is full.
    #[error("the Raft leader's queue is full")]
    Overloaded,
    /// The command was not applied, because no raft leader could be reached in time.
    #[error("no Raft leader within {0:?}")]
    NoLeader(Duration),
    /// The command may or may not have been applied.
    #[error("the outcome is not known")]
    Unknown,
    /// The command was not applied, because its call ended while it waited to be sent.
    #[error("the call ended before it reached the Raft leader")]
    Cancelled,
    /// The command was not applied, because this replica is shutting down.
    #[error("this replica is shutting down")]
    Stopping,
    /// The command was not applied, because the cluster has removed this replica.
    #[error("this replica is no longer a member of the cluster")]
    Removed,
    /// The command was not applied, because it breaks rules of the raft leader, whose configuration may differ from
    /// this replica's.
    #[error("the Raft leader rejected it: {}", rules::describe(.0))]
    Invalid(Vec<rules::Violation>),
    /// The command was not applied, because it needs a cluster version that not all members are known to support.
    #[error("this call needs cluster version {needed}, but {obstacle}")]
    TooNew { needed: u32, obstacle: String },
}

impl Router {
    /// Creates a router. `clients` is the runtime that serves this replica's calls, if that is on another thread.
    /// `seed` is for the jitter of retries.
    pub(crate) fn new(
        consensus: Consensus,
        proposer: Proposer,
        peers: Peers,
        limits: &ServiceLimits,
        clients: Option<Handle>,
        seed: u64,
    ) -> Self {
        let forwarder = Forwarder::new(peers.clone(), limits.queue, clients);
        let rng = Mutex::new(SmallRng::seed_from_u64(seed));
        let versions = VersionGate::new(consensus.clone(), proposer.clone(), peers);
        let shared = Shared { consensus, proposer, forwarder, versions, rng, stopped: CancellationToken::new() };
        Self {
            shared: Arc::new(shared),
            source: SourceKey::default(),
            sender: Sender::default(),
            span: None,
            is_routine: false,
            call: None,
        }
    }

    /// Returns the same router for the commands of one sender. They use the share of `source` in the queues, and no
    /// other.
    pub(crate) fn for_sender(&self, source: SourceKey, sender: Sender) -> Self {
        Self { shared: Arc::clone(&self.shared), source, sender, span: None, is_routine: false, call: None }
    }

    /// Returns the same router, whose commands name another sender.
    pub(crate) fn in_the_name_of(&self, principal: &str) -> Self {
        let mut router = self.clone();
        router.sender.principal = Some(Bytes::copy_from_slice(principal.as_bytes()));
        router
    }

    /// Returns the same router for a call that may be traced.
    pub(crate) fn within(self, span: Option<Span>) -> Self {
        Self { span, ..self }
    }

    /// Returns the same router for renewals that may be routine.
    pub(crate) fn routine(self, is_routine: bool) -> Self {
        Self { is_routine, ..self }
    }

    /// Returns the same router for commands that outlive their call, to clean up after it. Once `call` is dropped,
    /// a command is sent only to learn the outcome of an attempt in doubt, and a reclaim is not sent at all.
    pub(crate) fn during(self, call: &OpenCall) -> Self {
        Self { call: Some(Arc::downgrade(&call.0)), ..self }
    }

    /// Carries commands to other raft leaders until `stopping` is cancelled. Must be spawned once.
    pub(crate) async fn run(&self, stopping: CancellationToken) {
        let Shared { consensus, forwarder, versions, stopped, .. } = &*self.shared;
        let asking = stopping.run_until_cancelled(versions.run());
        futures::future::join(forwarder.run(consensus.node_id(), consensus.leadership(), &stopping), asking).await;
        stopped.cancel();
    }

    /// Tells whether this replica knows that the cluster uses a version.
    pub(crate) fn is_in_use(&self, version: u32) -> bool {
        self.shared.versions.is_open(version)
    }

    /// Waits until commands have a way to the raft leader that is known now.
    pub(crate) async fn until_connected(&self) {
        let Shared { consensus, forwarder, .. } = &*self.shared;
        if consensus.leadership().current().raft_leader != Some(consensus.node_id()) {
            forwarder.until_connected().await;
        }
    }

    /// Submits one command and returns its outcome. Until `patience` has passed, it follows the raft leader and sends
    /// the command again if that was surely not applied, or if applying it twice is harmless: renewals, releases,
    /// sessions, and whatever has a request id. After a pause, a renewal may wait longer ([`CommandTimeout`]).
    pub(crate) fn submit(
        &self,
        mut command: Command,
        patience: Duration,
    ) -> impl Future<Output = Result<Outcome, SubmitError>> {
        self.sender.stamp(&mut command);
        // A command is large, and every future that held it would be copied with it.
        self.submit_stamped(Arc::new(command), patience)
    }

    async fn submit_stamped(&self, command: Arc<Command>, patience: Duration) -> Result<Outcome, SubmitError> {
        let needed = Nature::of(&command).format;
        if !self.shared.versions.is_open(needed) {
            // A member would stop at an entry that it cannot read. The box keeps the future of every other command small.
            Box::pin(self.shared.versions.check(needed, patience)).await?;
        }
        // An earlier attempt may have been applied, or may yet be.
        let mut in_doubt = false;
        let timeout = CommandTimeout::new(&command, patience, self.shared.consensus.pauses());
        let outcome = timeout.limit(pin!(self.shared.follow(command, self, &mut in_doubt))).await;
        match outcome {
            Ok(outcome) => outcome,
            Err(_) if in_doubt => Err(SubmitError::Unknown),
            Err(_) => Err(SubmitError::NoLeader(patience)),
        }
    }
}

impl Shared {
    async fn follow(
        &self,
        command: Arc<Command>,
        router: &Router,
        in_doubt: &mut bool,
    ) -> Result<Outcome, SubmitError> {
        let source = router.source;
        // A command that is sent again has waited enough.
        let mut is_routine = router.is_routine;
        let mut leadership = self.consensus.leadership();
        let mut backoff = Backoff::new(FIRST_RETRY_DELAY, MAX_RETRY_DELAY);
        let mut doubt = false;
        loop {
            let raft_leader = {
                let now = leadership.mark_seen();
                if now.removed {
                    return Err(if doubt { SubmitError::Unknown } else { SubmitError::Removed });
                }
                now.raft_leader
            };
            let (mut reply, result) = Reply::to_call();
            reply.span.clone_from(&router.span);
            reply.is_routine = std::mem::take(&mut is_routine);
            // The client may have made a newer call, whose grant a late reclaim would take away.
            if !doubt || matches!(&command.kind, Some(peer::command::Kind::Acquire(acquire)) if acquire.reclaim) {
                reply.wanted_by.clone_from(&router.call);
            }
            match raft_leader {
                Some(id) if id == self.consensus.node_id() => {
                    self.proposer.enqueue(Arc::clone(&command), source, reply)
                }
                Some(_) => self.forwarder.queue.push(Arc::clone(&command), source, reply),
                None => reply.send(Err(if self.stopped.is_cancelled() {
                    SubmitFailure::Stopped
                } else {
                    SubmitFailure::NotLeader
                })),
            }
            *in_doubt = true;
            let failure = match result.await.unwrap_or(Err(SubmitFailure::Unknown)) {
                Ok(outcome) => return Ok(outcome),
                Err(failure) => failure,
            };
            match failure {
                SubmitFailure::NotLeader => {}
                SubmitFailure::Unknown if Nature::of(&command).repeat == Repeat::Safe => doubt = true,
                SubmitFailure::Unknown => return Err(SubmitError::Unknown),
                SubmitFailure::Invalid(_) if doubt => return Err(SubmitError::Unknown),
                SubmitFailure::Invalid(violations) => return Err(SubmitError::Invalid(violations)),
                // The failure of this attempt says nothing about an earlier one.
                SubmitFailure::Overloaded | SubmitFailure::Stopped | SubmitFailure::Unwanted if doubt => {
                    return Err(SubmitError::Unknown);
                }
                SubmitFailure::Overloaded => return Err(SubmitError::Overloaded),
                SubmitFailure::Stopped => return Err(SubmitError::Stopping),
                SubmitFailure::Unwanted => return Err(SubmitError::Cancelled),
            }
            *in_doubt = doubt;
            let delay = backoff.next_jittered_delay(&mut *self.rng.lock());
            tokio::select! {
                changed = leadership.changed() => {
                    if changed.is_err() {
                        return Err(if doubt { SubmitError::Unknown } else { SubmitError::Stopping });
                    }
                    backoff.reset();
                }
                // The box keeps the future of every command small.
                () = Box::pin(self.until_retry(raft_leader, delay)) => {}
            }
        }
    }

    /// Waits until a command that has failed is worth sending to the same raft leader again. While there is no way to
    /// one, no timer runs: the retries of thousands of renewals would take the CPU that a failover needs.
    async fn until_retry(&self, raft_leader: Option<u64>, backoff: Duration) {
        let Some(id) = raft_leader else { return self.stopped.cancelled().await };
        if id == self.consensus.node_id() || *self.forwarder.is_connected.borrow() {
            tokio::time::sleep(backoff).await;
        } else {
            self.stopped.run_until_cancelled(self.forwarder.until_connected()).await;
        }
    }
}
