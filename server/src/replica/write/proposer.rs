//! The proposer, which turns many commands into one entry while this replica is the raft leader, and which advances the
//! lease clock when there are no commands.
//!
//! Commands gather for the next entry while one is under way (natural group commit). `window.rs` says when entries
//! overlap, and `gather.rs` when commands wait for more to come.
//!
//! An entry is stamped after its last command was drained, so that a renewal that reached the raft leader in time is not
//! overtaken by the expiry that it prevents. The proposer never proposes under a leader id other than that of its present
//! [`LeaderTerm`], and nothing before the cluster's Bootstrap.

use std::{iter, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{FutureExt as _, StreamExt, stream::FuturesUnordered};
use parking_lot::Mutex;
use tenure_lease::{LeaseTime, RaftLeaderId, Refusal, UnixMillis, engine::Outcome};
use tenure_proto::peer::v1::{Bootstrap, Command, command::Kind};
use tokio::{runtime::Handle, sync::Notify};
use tokio_util::sync::CancellationToken;

use super::{
    gather,
    lease_clock::LeaseClock,
    metrics::EntryMetrics,
    queue::{CommandQueue, Job},
    reply::{Reply, ReplyBatch, SubmitFailure},
    window::{Load, MAX_ENTRY_BYTES, MAX_ENTRY_COMMANDS, Window},
};
use crate::{
    base::{
        backoff::RETRY_DELAY,
        clock::{Clock, Moment, Readings},
        failpoint,
        telemetry::Tracer,
    },
    cluster::consensus::{Consensus, ProposeError},
    config::ServiceLimits,
    ports::admission::SourceKey,
    replica::applied::AppliedState,
    storage::wire::{
        entry::encode_entry,
        format::{FIRST_VERSION, WITH_PUT_HOLD},
        nature::Class,
        outcome::outcome_to_wire,
    },
};

/// The milliseconds of lease clock between two entries while anything is held or waited for. A change of raft leader
/// may cost that much (promise G4).
const TICK_MS: u64 = 500;

/// The smallest number of milliseconds of lease clock between an entry and a tick, so that the deadlines of many leases
/// share ticks.
const MIN_TICK_GAP_MS: u64 = 5;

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
    /// The leader id under which this replica has found that no member needs [`FIRST_VERSION`] any more.
    upgraded_under: Mutex<Option<RaftLeaderId>>,
    /// Asks for an entry, so that a cluster without commands and timers leaves that format too.
    upgraded: Notify,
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
            upgraded_under: Mutex::default(),
            upgraded: Notify::new(),
        }))
    }

    pub(crate) fn metrics(&self) -> &EntryMetrics {
        &self.0.metrics
    }

    pub(super) fn applied(&self) -> &AppliedState {
        &self.0.applied
    }

    /// Lets the entries under this leader id have a later format than [`FIRST_VERSION`], and proposes one.
    pub(super) fn leave_first_format(&self, id: RaftLeaderId) {
        *self.0.upgraded_under.lock() = Some(id);
        self.0.upgraded.notify_one();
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
        let entry = encode_entry(WITH_PUT_HOLD, previous, stamp, UnixMillis(0), iter::once(&*command), 0);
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
                let (wait, wanted) = match shared.next(&mut term) {
                    Next::Propose(proposal) => {
                        term.window.begin(Load::of(&proposal.jobs), shared.clock.readings());
                        in_flight.push(shared.propose(proposal).await);
                        continue;
                    }
                    Next::Wait(time, wanted) => (time, wanted),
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
                            term.pausing = !report.committed;
                            term.window.end(report.load, report.took.saturating_sub(shared.consensus.distance().majority));
                            term.expected = gather::expected(report.commands, shared.queue.commands());
                        }
                    }
                    () = shared.queue.wait(), if wanted == Wanted::Any => {}
                    () = shared.queue.wait_priority(), if wanted == Wanted::Priority => {}
                    () = shared.queue.wait_for_another(), if wanted == Wanted::Another => {}
                    () = shared.upgraded.notified(), if wanted == Wanted::Any && shared.follows_first_rules() => {}
                    () = tokio::time::sleep(wait.unwrap_or_default()), if wait.is_some() => term.pausing = false,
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
    window: Window,
    /// True if the last entry was not committed, so that the next one is delayed.
    pausing: bool,
    open: bool,
    /// The time since which the commands in the queue have waited for another one.
    gathering: Option<Readings>,
    /// The number of commands for which the next entry waits.
    expected: usize,
}

/// An entry to propose.
struct Proposal {
    leader_term: u64,
    id: RaftLeaderId,
    stamp: LeaseTime,
    entry: Bytes,
    jobs: Vec<Job>,
}

/// The result of a proposal.
struct Report {
    leader_term: u64,
    committed: bool,
    /// The number of applied commands whose senders may send more at once.
    commands: usize,
    load: Load,
    took: Duration,
}

enum Next {
    Propose(Proposal),
    /// Nothing is to be done until this time is over, an entry has its result, or such a command is there.
    Wait(Option<Duration>, Wanted),
}

/// The commands that end a wait.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Wanted {
    None,
    Priority,
    Any,
    /// One more than the queue has.
    Another,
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
        tracing::info!(term = id.term, lease_clock_ms = applied.0, "leading: proposing from here");
        LeaderTerm {
            number,
            id,
            lease_clock,
            window: Window::new(),
            pausing: false,
            open: false,
            gathering: None,
            expected: 0,
        }
    }

    fn next(&self, term: &mut LeaderTerm) -> Next {
        let opens_in = term.window.opens_in(self.round_trip(term), self.clock.readings());
        let delay = if term.pausing { Some(RETRY_DELAY) } else { opens_in };
        if delay != Some(Duration::ZERO) {
            return Next::Wait(delay, Wanted::None);
        }
        if !term.open {
            if !self.applied.table.read().is_bootstrapped() {
                return Next::Propose(self.bootstrap(term));
            }
            self.queue.open();
            term.open = true;
        }
        if let Some(rest) = self.time_to_gather(term) {
            return Next::Wait(Some(rest), Wanted::Another);
        }
        (term.gathering, term.expected) = (None, 0);
        let writes = term.window.free_writes();
        let until_tick = self.until_tick(term);
        let is_tick_due = until_tick == Some(Duration::ZERO);
        // A tick takes the routine renewals along, so that it overtakes none.
        let jobs = if is_tick_due || self.queue.is_ready() {
            self.queue.drain_limited(MAX_ENTRY_COMMANDS, MAX_ENTRY_BYTES, writes)
        } else {
            Vec::new()
        };
        if jobs.is_empty() && !is_tick_due {
            return Next::Wait(until_tick, if writes == 0 { Wanted::Priority } else { Wanted::Any });
        }
        let commands = jobs.iter().map(|job| &*job.command);
        let size = jobs.iter().map(|job| job.size + 8).sum();
        let (stamp, entry) = self.stamped(term, commands, size);
        Next::Propose(Proposal { leader_term: term.number, id: term.id, stamp, entry, jobs })
    }

    /// Returns the round trip that sets the pace of entries, or zero if they must not overlap. The Bootstrap and the
    /// first format depend on the applied table, so these wait for it.
    fn round_trip(&self, term: &LeaderTerm) -> Duration {
        let distance = self.consensus.distance();
        let one_by_one = !term.open || distance.needs_pauses || self.follows_first_rules();
        if one_by_one { Duration::ZERO } else { distance.majority }
    }

    /// Returns the time for which the commands in the queue may still wait for another one. No tick waits for them.
    fn time_to_gather(&self, term: &mut LeaderTerm) -> Option<Duration> {
        let only_queue = |commands: Vec<Arc<Command>>| {
            commands.iter().all(|command| gather::only_queues(command, &self.applied.table.read()))
        };
        if self.queue.commands() >= term.expected
            && !self.queue.few_ordinary(gather::MAX_ACQUIRES).is_some_and(only_queue)
        {
            return None;
        }
        let now = self.clock.readings();
        let waited = Duration::from_nanos(now.elapsed_min(*term.gathering.get_or_insert(now)));
        let rest = gather::MAX_DELAY.saturating_sub(waited).min(self.until_tick(term).unwrap_or(Duration::MAX));
        (!rest.is_zero()).then_some(rest)
    }

    /// Returns the time until the next tick. `None`: nothing is held or waited for, so the clock may stand still, or
    /// an entry is under way that may change the timers. The time is also zero while more leases have expired than one
    /// entry can end.
    fn until_tick(&self, term: &LeaderTerm) -> Option<Duration> {
        if !term.window.is_empty() {
            return None;
        }
        if self.follows_first_rules() && self.min_version(term) != FIRST_VERSION {
            return Some(Duration::ZERO);
        }
        let (timer, clock) = {
            let table = self.applied.table.read();
            (table.next_timer()?, table.clock())
        };
        if timer < clock {
            return Some(Duration::ZERO);
        }
        let last = term.lease_clock.last();
        // A lease expires when the clock is past the deadline, not at it.
        let when = timer.after(1).max(last.after(MIN_TICK_GAP_MS)).min(last.after(TICK_MS));
        Some(term.lease_clock.until(when, self.clock.readings()))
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
        (stamp, encode_entry(self.min_version(term), term.id, stamp, wall, commands, size))
    }

    fn follows_first_rules(&self) -> bool {
        self.applied.table.read().follows_first_rules()
    }

    /// Returns the oldest format that the next entry may have.
    fn min_version(&self, term: &LeaderTerm) -> u32 {
        if self.follows_first_rules() && *self.upgraded_under.lock() != Some(term.id) {
            FIRST_VERSION
        } else {
            WITH_PUT_HOLD
        }
    }

    /// Proposes an entry. The returned future replies to the senders of its commands.
    async fn propose(&self, proposal: Proposal) -> impl Future<Output = Report> {
        let Proposal { leader_term, id, stamp, entry, jobs } = proposal;
        failpoint::pass("propose_before");
        let (begun, proposed_at) = (self.clock.readings(), Moment::now());
        self.consensus.submit(id, entry).await.map(move |proposed| {
            let (mut replies, load) = (ReplyBatch::new(self.clients.as_ref()), Load::of(&jobs));
            let took = Duration::from_nanos(self.clock.readings().elapsed_min(begun));
            match proposed {
                Ok(outcomes) => {
                    failpoint::pass("propose_before_answers");
                    self.metrics.applied(proposed_at, stamp, &jobs, &self.applied, &self.consensus);
                    let commands = jobs.iter().filter(|job| !job.reply.is_routine).count();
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
                    Report { leader_term, committed: true, commands, load, took }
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
                    Report { leader_term, committed: false, commands: 0, load, took }
                }
            }
        })
    }
}
