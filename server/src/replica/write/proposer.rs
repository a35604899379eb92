//! The proposer, which turns many commands into one entry while this replica is the raft leader, and which advances the
//! lease clock when there are no commands.
//!
//! [`Policy`] decides when an entry is proposed. This file gives it observations, and carries out its steps.
//!
//! An entry is stamped after its last command was drained, so that a renewal that reached the raft leader in time is
//! not overtaken by the expiry that it prevents. The proposer never proposes under a leader id other than that of its
//! present [`LeaderTerm`], and nothing before the cluster's Bootstrap.

use std::{iter, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{FutureExt as _, StreamExt, stream::FuturesUnordered};
use tenure_lease::{LeaseKey, LeaseTable, LeaseTime, Outcome, RaftLeaderId, Refusal, UnixMillis};
use tenure_proto::peer::v1::{Bootstrap, Command, command::Kind};
use tokio::{runtime::Handle, time::sleep};
use tokio_util::sync::CancellationToken;

use super::{
    batching::{
        Completion, Load, MAX_ENTRY_BYTES, MAX_ENTRY_COMMANDS, Observations, Policy, Step, Timer, Wait, WakeOn,
    },
    lease_clock::LeaseClock,
    metrics::EntryMetrics,
    queue::{CommandQueue, QueuedCommand},
    reply::{Reply, ReplyBatch, SubmitFailure},
};
use crate::{
    base::{
        clock::{Clock, Moment},
        failpoint,
        telemetry::Tracer,
    },
    cluster::consensus::{Consensus, ProposeError},
    config::ServiceLimits,
    ports::admission::SourceKey,
    replica::applied::AppliedState,
    storage::wire::{entry::encode_entry, nature::Class, outcome::outcome_to_wire},
};

/// The time for which a replica that shuts down waits for the entries under way.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// The proposer of this replica. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Proposer(Arc<Shared>);

struct Shared {
    consensus: Consensus,
    applied: Arc<AppliedState>,
    clock: Arc<dyn Clock>,
    limits: ServiceLimits,
    queue: CommandQueue,
    /// The runtime that serves the calls of this replica, if that is on another thread.
    clients: Option<Handle>,
    metrics: EntryMetrics,
    tracer: Tracer,
}

impl Proposer {
    /// Creates a proposer. `clients` is the runtime that serves this replica's calls, if that is on another thread.
    pub(crate) fn new(
        consensus: Consensus,
        applied: Arc<AppliedState>,
        clock: Arc<dyn Clock>,
        limits: &ServiceLimits,
        clients: Option<Handle>,
        tracer: Tracer,
    ) -> Self {
        Self(Arc::new(Shared {
            consensus,
            applied,
            clock,
            limits: *limits,
            queue: CommandQueue::for_calls(limits.queue, clients.as_ref()),
            clients,
            metrics: EntryMetrics::default(),
            tracer,
        }))
    }

    pub(crate) fn metrics(&self) -> &EntryMetrics {
        &self.0.metrics
    }

    pub(super) fn applied(&self) -> &AppliedState {
        &self.0.applied
    }

    pub(crate) fn tracer(&self) -> &Tracer {
        &self.0.tracer
    }

    /// Returns the numbers of priority and of ordinary commands that wait for an entry, for metrics. Renewals count by
    /// their leases.
    pub(crate) fn queued(&self) -> [usize; 2] {
        [Class::Priority, Class::Ordinary].map(|class| self.0.queue.waiting(class))
    }

    /// Returns the limits that commands of other replicas must keep to.
    pub(super) fn limits(&self) -> &ServiceLimits {
        &self.0.limits
    }

    /// Queues a command. Replies at once if this replica is not the raft leader, or if its queue has no room for
    /// `source`.
    pub(super) fn enqueue(&self, command: Arc<Command>, source: SourceKey, reply: Reply) {
        self.0.queue.push(command, source, reply);
    }

    #[cfg(test)]
    pub(super) fn queue(&self) -> &CommandQueue {
        &self.0.queue
    }

    /// Proposes one command under `id`, in an entry that was stamped under `previous`.
    #[cfg(test)]
    pub(super) async fn propose_as(
        &self,
        id: RaftLeaderId,
        previous: RaftLeaderId,
        command: Arc<Command>,
        reply: Reply,
    ) {
        let queue = CommandQueue::new(1);
        queue.open();
        queue.push(Arc::clone(&command), SourceKey::default(), reply);
        let stamp = self.0.applied.progress().clock;
        let entry = encode_entry(previous, stamp, UnixMillis(0), iter::once(&*command), 0);
        self.0.propose(Proposal { leader_term: u64::MAX, id, stamp, entry, jobs: queue.drain(1, 1) }).await.await;
    }

    /// Proposes entries until `stopping` is cancelled. Must be spawned once.
    pub(crate) async fn run(&self, stopping: CancellationToken) {
        let shared = &*self.0;
        let mut leadership = shared.consensus.leadership();
        let mut previous: Option<LeaderTerm> = None;
        // Entries outlive the term in which they were proposed, because their results may be known only later.
        let mut in_flight = FuturesUnordered::new();
        'terms: loop {
            let (leading, elected) = {
                let now = leadership.mark_seen();
                (now.leading, now.raft_leader == Some(shared.consensus.node_id()))
            };
            let Some(id) = leading else {
                // Between its election and the first entry that it has applied, a raft leader may not propose yet.
                // Commands wait here for that moment. If they were refused, they would come again only after a delay.
                if elected {
                    shared.queue.open();
                } else {
                    shared.queue.close(SubmitFailure::NotLeader);
                }
                tokio::select! {
                    () = stopping.cancelled() => break,
                    changed = leadership.changed() => if changed.is_err() { break },
                    Some(_) = in_flight.next(), if !in_flight.is_empty() => {}
                }
                continue;
            };
            let mut term = shared.begin_term(id, previous);
            loop {
                let Wait { timeout, wake_on } = match shared.next(&mut term) {
                    Next::Propose(proposal) => {
                        term.policy.on_proposed(load_of(&proposal.jobs), shared.clock.readings());
                        in_flight.push(shared.propose(proposal).await);
                        continue;
                    }
                    Next::Wait(wait) => wait,
                };
                tokio::select! {
                    biased;
                    () = stopping.cancelled() => break 'terms,
                    changed = leadership.changed() => {
                        if changed.is_err() {
                            break 'terms;
                        }
                        if leadership.mark_seen().leading != Some(id) {
                            break;
                        }
                    }
                    Some(report) = in_flight.next(), if !in_flight.is_empty() => {
                        if report.leader_term == term.number {
                            let round_trip = shared.consensus.distance().majority;
                            term.policy.on_completed(report.entry, round_trip, shared.queue.commands());
                        }
                    }
                    () = shared.queue.wait(), if wake_on == WakeOn::Ready => {}
                    () = shared.queue.wait_priority(), if wake_on == WakeOn::PriorityReady => {}
                    () = shared.queue.wait_for_another(), if wake_on == WakeOn::Arrival => {}
                    () = sleep(timeout.unwrap_or_default()), if timeout.is_some() => term.policy.on_timeout(),
                }
            }
            shared.queue.close(SubmitFailure::NotLeader);
            previous = Some(term);
        }
        shared.queue.close(SubmitFailure::Stopped);
        // The commands of these entries are answered when consensus reports the result. If they are dropped here, their
        // outcome is unknown.
        let _ = tokio::time::timeout(SHUTDOWN_TIMEOUT, async { while in_flight.next().await.is_some() {} }).await;
    }
}

/// The time for which this replica may propose as raft leader under one leader id.
struct LeaderTerm {
    number: u64,
    id: RaftLeaderId,
    lease_clock: LeaseClock,
    policy: Policy,
}

/// An entry to propose.
struct Proposal {
    leader_term: u64,
    id: RaftLeaderId,
    stamp: LeaseTime,
    entry: Bytes,
    jobs: Vec<QueuedCommand>,
}

/// The result of a proposal.
struct Report {
    leader_term: u64,
    entry: Completion,
}

enum Next {
    Propose(Proposal),
    Wait(Wait),
}

/// This replica as the policy sees it.
struct LeaderView<'a> {
    shared: &'a Shared,
    lease_clock: &'a LeaseClock,
}

impl Observations for LeaderView<'_> {
    fn round_trip(&self) -> Duration {
        self.shared.consensus.distance().majority
    }

    fn is_bootstrapped(&self) -> bool {
        self.shared.applied.table.read().is_bootstrapped()
    }

    fn is_upgrade_due(&self) -> bool {
        !self.shared.applied.is_served()
    }

    fn queued(&self) -> usize {
        self.shared.queue.commands()
    }

    fn is_queue_ready(&self) -> bool {
        self.shared.queue.is_ready()
    }

    fn has_only_blocked_acquires(&self, most: usize) -> bool {
        let Some(commands) = self.shared.queue.few_ordinary(most) else { return false };
        commands.iter().all(|command| is_blocked_acquire(command, &self.shared.applied.table.read()))
    }

    fn next_timer(&self) -> Option<Timer> {
        let table = self.shared.applied.table.read();
        Some(Timer { deadline: table.next_timer()?, applied: table.clock() })
    }

    fn lease_clock(&self) -> &LeaseClock {
        self.lease_clock
    }
}

/// Tells whether a command can only get a place behind other waiters.
fn is_blocked_acquire(command: &Command, table: &LeaseTable) -> bool {
    let Some(Kind::Acquire(acquire)) = &command.kind else { return false };
    let Some(key) = acquire.key.as_ref().filter(|_| acquire.wait_ms > 0 && !acquire.reclaim) else { return false };
    table.get(&LeaseKey::trusted(key.namespace.as_str(), key.name.as_str())).is_some_and(|lease| lease.waiters > 0)
}

fn load_of(jobs: &[QueuedCommand]) -> Load {
    let ordinary = jobs.iter().filter(|job| matches!(job.class, Class::Ordinary)).count();
    Load { commands: jobs.len(), ordinary, bytes: jobs.iter().map(|job| job.size).sum() }
}

impl Shared {
    fn begin_term(&self, id: RaftLeaderId, previous: Option<LeaderTerm>) -> LeaderTerm {
        let (applied, now) = (self.applied.progress().clock, self.clock.readings());
        let number = previous.as_ref().map_or(0, |previous| previous.number + 1);
        let lease_clock = match previous {
            // This is the same term again, so its earlier stamps may still be committed.
            Some(previous) if previous.id == id => {
                let mut lease_clock = previous.lease_clock;
                lease_clock.anchor_again(applied, now);
                lease_clock
            }
            _ => LeaseClock::anchored(applied, now),
        };
        tracing::info!(term = id.term, lease_clock_ms = applied.0, "became the Raft leader: proposing entries");
        LeaderTerm { number, id, lease_clock, policy: Policy::new() }
    }

    /// Follows the policy up to the next entry or wait.
    fn next(&self, term: &mut LeaderTerm) -> Next {
        let view = LeaderView { shared: self, lease_clock: &term.lease_clock };
        let drain = |max_ordinary| self.queue.drain_limited(MAX_ENTRY_COMMANDS, MAX_ENTRY_BYTES, max_ordinary);
        let jobs = loop {
            match term.policy.next(&view, self.clock.readings()) {
                Step::Wait(wait) => return Next::Wait(wait),
                Step::Bootstrap => return Next::Propose(self.bootstrap(term)),
                Step::OpenQueue => self.queue.open(),
                Step::Tick { max_ordinary } => break drain(max_ordinary),
                Step::Propose { max_ordinary, if_empty } => {
                    let jobs = drain(max_ordinary);
                    if jobs.is_empty() {
                        return Next::Wait(if_empty);
                    }
                    break jobs;
                }
            }
        };
        let commands = jobs.iter().map(|job| &*job.command);
        let size = jobs.iter().map(|job| job.size + 8).sum();
        let (stamp, entry) = self.stamped(term, commands, size);
        Next::Propose(Proposal { leader_term: term.number, id: term.id, stamp, entry, jobs })
    }

    fn bootstrap(&self, term: &mut LeaderTerm) -> Proposal {
        // The counter starts beyond that of every earlier cluster under this name, unless the wall clock was set back
        // in between (promise G2).
        failpoint::pass("bootstrap_before_propose");
        let counter_start = self.clock.wall_unix_ms() << 10;
        let bootstrap = Bootstrap {
            counter_start,
            leases_per_namespace: self.limits.leases_per_namespace,
            waiters_per_lease: self.limits.waiters_per_lease,
        };
        tracing::info!(counter_start, "the cluster is new: proposing its first command");
        let command = Command::from(Kind::Bootstrap(bootstrap));
        let (stamp, entry) = self.stamped(term, iter::once(&command), 0);
        Proposal { leader_term: term.number, id: term.id, stamp, entry, jobs: Vec::new() }
    }

    /// Encodes the drained commands. The stamp is taken here, after draining.
    fn stamped<'a>(
        &self,
        term: &mut LeaderTerm,
        commands: impl Iterator<Item = &'a Command> + Clone,
        size: usize,
    ) -> (LeaseTime, Bytes) {
        let stamp = term.lease_clock.stamp(self.clock.readings(), self.applied.progress().clock);
        let wall = UnixMillis(self.clock.wall_unix_ms());
        (stamp, encode_entry(term.id, stamp, wall, commands, size))
    }

    /// Proposes an entry. The returned future replies to the senders of its commands.
    async fn propose(&self, proposal: Proposal) -> impl Future<Output = Report> {
        let Proposal { leader_term, id, stamp, entry, jobs } = proposal;
        failpoint::pass("propose_before");
        let (begun, proposed_at) = (self.clock.readings(), Moment::now());
        self.consensus.submit(id, entry).await.map(move |proposed| {
            let mut replies = ReplyBatch::new(self.clients.as_ref());
            let load = load_of(&jobs);
            let took = Duration::from_nanos(self.clock.readings().elapsed_min(begun));
            match proposed {
                Ok(outcomes) => {
                    failpoint::pass("propose_before_answers");
                    self.metrics.applied(proposed_at, stamp, &jobs, &self.applied, &self.consensus);
                    let answered = jobs.iter().filter(|job| !job.reply.is_routine).count();
                    let mut outcomes = outcomes.into_iter();
                    for job in jobs {
                        let result = match outcomes.next() {
                            // The entry was committed under another raft leader, so it had no effect.
                            Some(Outcome::Refused(Refusal::Inert)) => Err(SubmitFailure::NotLeader),
                            Some(outcome) => Ok(outcome_to_wire(outcome, stamp, &job.command)),
                            None => Err(SubmitFailure::Unknown),
                        };
                        replies.send(job.reply, result);
                    }
                    Report { leader_term, entry: Completion { committed: true, answered, load, took } }
                }
                Err(error) => {
                    self.metrics.failed.inc();
                    let failure = match error {
                        ProposeError::NotLeader => SubmitFailure::NotLeader,
                        // The entry was handed over before consensus stopped.
                        ProposeError::Unknown | ProposeError::Stopped(_) => SubmitFailure::Unknown,
                    };
                    tracing::debug!(term = id.term, commands = jobs.len(), %error, "an entry was not committed");
                    for job in jobs {
                        replies.send(job.reply, Err(failure.clone()));
                    }
                    Report { leader_term, entry: Completion { committed: false, answered: 0, load, took } }
                }
            }
        })
    }
}
