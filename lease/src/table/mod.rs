//! The lease table: its state, the order in which an entry is applied, and the read methods.
//!
//! **Invariant**: outcomes depend on replicated state only. Slot numbers, the order of hash maps and the lazily updated
//! expiry index are local to a replica and must never influence an outcome.

mod accounts;
pub(crate) mod attachments;
#[cfg(tenure_bugs)]
mod bugs;
pub(crate) mod claims;
mod commands;
pub(crate) mod deleted_pauses;
mod first_rules;
mod healing;
mod hold;
pub(crate) mod index;
mod invariants;
mod jobs;
mod orphans;
mod queue;
mod refound;
pub(crate) mod requests;
mod restore;
mod results;
pub(crate) mod sessions;
mod settle;
mod shards;
mod subleases;
mod timers;
mod usage;
pub(crate) mod view;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use attachments::SharedParts;
use deleted_pauses::DeletedPause;
pub(crate) use index::bid::Bid;
use index::census::Census;
use index::ended::EndedRequests;
use index::expiries::Expiries;
use index::past::PastHold;
use index::slots::{RECENT_HOLDS, Slot, Slots};
pub use index::tail::Compacted;
use index::tail::Tail;
use index::tokens::Tokens;
use index::troubles::Troubles;
pub(crate) use queue::{Presence, Queue, Waiter};
pub use refound::{QUARANTINE_HOLDER, Quarantined};
use requests::{NumberMap, RequestKey};
use sessions::Session;
use subleases::Subleases;
use timers::{MAX_STEPS_PER_ENTRY, Timer};
pub use usage::Usage;
use usage::UsageTable;

use crate::{
    Event, EventKind, Hold, HoldFacts, Labels, LeaseKey, LeaseTime, Limits, MAX_AHEAD_MS, QueuePlace, RaftLeaderId,
    Refusal, Selector, Sender, SessionId, Terms, UnixMillis, WaiterId,
    engine::{Applied, Command, Entry, EventView, LeaseView, Notice, NoticeKind, Outcome},
};

/// The upper bound of the counter of changes. Every token and revision is below it, so that JSON and JavaScript can
/// represent it exactly.
pub const COUNTER_END: u64 = 1 << 53;

/// The cluster version that has terms, yields and numbered request ids, and in which no detach ends a hold.
pub(crate) const WITH_TERMS: u32 = 7;
/// The cluster version whose rules keep a late request, or another user, from doing harm (docs/decisions/safeguards.md).
const WITH_SAFEGUARDS: u32 = 8;
/// The cluster version that has results and job records, and in which shards heal (docs/decisions/results.md).
const WITH_RESULTS: u32 = 8;
/// The cluster version in which every due time gets an outcome (docs/decisions/due-times.md).
const WITH_ACCOUNTS: u32 = 9;
/// The cluster version that relaxes three rules of version 9 for jobs and shards (docs/decisions/due-times.md).
const WITH_RELAXED_JOBS: u32 = 10;

/// The lease table of a cluster: all leases, queues, sessions and remembered requests.
#[derive(Debug, Default)]
pub struct LeaseTable {
    pub(crate) bootstrapped: bool,
    pub(crate) clock: LeaseTime,
    /// The number of the newest change.
    pub(crate) counter: u64,
    pub(crate) limits: Limits,
    pub(crate) slots: Slots,
    /// The slot of each lease, by namespace and name.
    names: BTreeMap<Arc<str>, BTreeMap<Arc<str>, Slot>>,
    /// The tokens that hold a lease now.
    tokens: Tokens,
    /// One time for each hold, which is not after its deadline.
    expiries: Expiries,
    /// All timers except expiries, each with the slot of its lease.
    timers: BTreeMap<Timer, Slot>,
    /// The timer at which a lease is settled again, for those that have one.
    settling: BTreeMap<Slot, Timer>,
    pub(crate) queues: BTreeMap<Slot, Arc<Queue>>,
    subleases: Subleases,
    /// The shards and workers that have failed, for each group that has had one.
    pub(crate) troubles: BTreeMap<Slot, Arc<Troubles>>,
    /// The leases that have a job record, or whose group is missed.
    watched: BTreeSet<Slot>,
    /// Oldest first.
    pub(crate) deleted_pauses: Vec<DeletedPause>,
    census: Census,
    /// The leases that may be gone and have left subleases behind.
    orphaned: BTreeSet<LeaseKey>,
    /// The number of holds that yield.
    yielding: usize,
    /// The number of leases whose hold is a placeholder.
    placeholders: usize,
    counts: Counts,
    /// The waiter and the slot of each request that waits.
    requests: NumberMap<RequestKey, (WaiterId, Slot)>,
    pub(crate) sessions: BTreeMap<SessionId, Session>,
    pub(crate) ended: EndedRequests,
    pub(crate) tail: Tail,
    usage: UsageTable,
    /// True once a principal has created a lease or requested one. Snapshots then have the format that can tell
    /// principals.
    pub(crate) has_principals: bool,
    /// True once a lease has had an attachment. Snapshots then have the format that can tell attachments.
    pub(crate) has_attachments: bool,
    /// The newest cluster version in use, or 0. With one, snapshots have the format that can tell it.
    pub(crate) version: u32,
    /// True if the last entry was one of the first release. See [`Self::follows_first_rules`].
    pub(crate) first_rules: bool,
    pub(crate) shared_parts: SharedParts,
    /// The empty map that all leases without labels or without annotations share.
    no_labels: Arc<Labels>,
    #[cfg(tenure_bugs)]
    last_proposer: RaftLeaderId,
}

/// The parameters and the results of one entry while it is applied.
#[derive(Debug)]
struct ApplyContext {
    wall: UnixMillis,
    want_renewals: bool,
    /// The sender of the command that is being applied.
    sender: Sender,
    /// The labels that the present change has replaced. The event of the change takes them.
    previous_labels: Option<Arc<Labels>>,
    /// The number of timers and further grants that the entry may still run.
    steps_left: usize,
    /// The latest token whose process is known to have died, or 0.
    dead_token: u64,
    applied: Applied,
}

impl ApplyContext {
    fn new(wall: UnixMillis, want_renewals: bool) -> Self {
        let (sender, applied) = (Sender::default(), Applied::default());
        Self {
            wall,
            want_renewals,
            sender,
            previous_labels: None,
            steps_left: MAX_STEPS_PER_ENTRY,
            dead_token: 0,
            applied,
        }
    }

    fn notify(&mut self, session: SessionId, waiter: WaiterId, kind: NoticeKind) {
        self.applied.notices.push(Notice { session, waiter, kind });
    }

    /// Adds the event of a change that only renewed a hold. Callers skip it if nobody wants such events.
    fn report_renewal(&mut self, lease: LeaseView) {
        let revision = lease.renew_revision;
        let event =
            |lease| Event { revision, kind: EventKind::Renewed, lease, ended: None, previous_labels: None }.into();
        self.applied.events.push(lease.map(event));
    }
}

/// The namespaces that a list or a watch covers.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Scope {
    /// All namespaces.
    All,
    /// One namespace.
    Namespace(Arc<str>),
}

impl Scope {
    /// Tells whether the scope includes this namespace.
    #[must_use]
    pub fn contains(&self, namespace: &str) -> bool {
        match self {
            Self::All => true,
            Self::Namespace(one) => **one == *namespace,
        }
    }
}

/// The sizes of a table, for status and metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// The number of leases.
    pub leases: u64,
    /// The number of leases that are held.
    pub held: u64,
    /// The number of waiters, detached ones included.
    pub waiters: u64,
    /// The number of ended requests that are remembered. Numbered ones that were forgotten early count once for a client.
    pub ended: u64,
}

/// The numbers of things that have happened since a table was made or restored. They are no replicated state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Counts {
    /// The number of holds that were asked to yield.
    pub yields: u64,
    /// The number of those that a waiter of higher priority has asked.
    pub preemptions: u64,
    /// The number of times that waiters may have fallen back in a queue.
    pub reorderings: u64,
    /// The number of shards that were granted to another worker than their last one.
    pub moves: u64,
    /// The number of runs that were completed.
    pub completions: u64,
    /// The number of runs that have failed.
    pub run_failures: u64,
    /// The number of holds of shards that have failed.
    pub shard_failures: u64,
    /// The number of due times that were missed.
    pub missed: u64,
    /// The number of due times that had begun and were given up.
    pub given_up: u64,
    /// The number of due times that were skipped.
    pub skipped: u64,
}

impl LeaseTable {
    /// Creates an empty table, which refuses every command until [`crate::Command::Bootstrap`].
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Applies one committed entry, as [`Self::apply`] describes it.
    #[doc(hidden)]
    pub fn execute(&mut self, committed_by: RaftLeaderId, entry: Entry, want_renewals: bool) -> Applied {
        let mut context = ApplyContext::new(entry.wall, want_renewals);
        if self.is_inert(committed_by, &entry) {
            context.applied.outcomes = vec![Outcome::Refused(Refusal::Inert); entry.commands.len()];
            return context.applied;
        }
        self.clock = self.clock.max(entry.stamp);
        #[cfg(tenure_bugs)]
        self.bug_deadlines_reset(committed_by);
        let mut senders = entry.senders;
        let mut sender_of = |n| senders.get_mut(n).map(std::mem::take).unwrap_or_default();
        let mut outcomes: Vec<Option<Outcome>> = Vec::with_capacity(entry.commands.len());
        for (n, command) in entry.commands.iter().enumerate() {
            // bug_expiry_first: the search for expired leases ignores the renewals that have just arrived (etcd's
            // lessor and its apply queue).
            outcomes.push(if runs_before_expiry(command) && !crate::bug!("bug_expiry_first") {
                context.sender = sender_of(n);
                Some(self.run(command, &mut context))
            } else {
                None
            });
        }
        context.sender = Sender::default();
        self.run_timers(&mut context);
        let outcomes = outcomes.into_iter().zip(&entry.commands).enumerate().map(|(n, (outcome, command))| {
            outcome.unwrap_or_else(|| {
                context.sender = sender_of(n);
                self.run(command, &mut context)
            })
        });
        context.applied.outcomes = outcomes.collect();
        self.tell_yields(&entry.commands, &mut context.applied.outcomes);
        self.remove_orphans(&mut context);
        context.applied
    }

    pub(crate) fn is_inert(&self, committed_by: RaftLeaderId, entry: &Entry) -> bool {
        // bug_former_term: the entry of a deposed raft leader takes effect (etcd#15247, its second half).
        let is_of_another = entry.proposer != committed_by && !crate::bug!("bug_former_term");
        // The deliberate mistakes with the raft leader's clock stamp entries far ahead.
        let is_from_the_future = entry.stamp > self.clock.after(MAX_AHEAD_MS)
            && !crate::bug!("bug_leader_clock")
            && !crate::bug!("bug_clock_in_outage");
        is_of_another || is_from_the_future
    }

    fn run(&mut self, command: &Command, context: &mut ApplyContext) -> Outcome {
        if let Command::Bootstrap { counter_start, limits } = command {
            return self.bootstrap(*counter_start, *limits);
        }
        if !self.bootstrapped {
            return Outcome::Refused(Refusal::NotBootstrapped);
        }
        self.has_principals |= context.sender.principal.is_some();
        match command {
            Command::Renew(renew) => self.renew(renew, context),
            Command::Release { release, successor, result } => {
                self.release(release, successor.as_deref(), result.as_ref(), context)
            }
            Command::Abandon(requests) => self.abandon(requests, context),
            Command::KeepSession { session, close: false } => self.keep_session(*session, context),
            Command::KeepSession { session, close: true } => self.close_session(*session, context),
            Command::Acquire(acquire) => self.acquire(&acquire.0, acquire.1.consistent(), false, context),
            Command::AcquireRun(it) => {
                self.acquire(&it.0, Terms { share: None, shards: 0, ..it.1 }.consistent(), self.has_results(), context)
            }
            Command::UpdateJob(it) => self.update_job(&it.0, &it.1, context),
            Command::Detach(detach) => self.detach(detach, context),
            Command::Put(put) => self.put(put, context),
            Command::Replace(replace) => self.replace(replace, context),
            Command::Delete(delete) => self.delete(delete, context),
            Command::Complete(complete) => self.complete(complete, context),
            Command::Yield(it) => self.ask_to_yield(it, context),
            Command::Revoke(revoke) => self.revoke(revoke, context),
            Command::SetData(set) => self.set_data(set, context),
            Command::Report => Outcome::Done,
            Command::SetLimits { leases_per_namespace, waiters_per_lease } => {
                self.limits = Limits {
                    leases_per_namespace: leases_per_namespace.unwrap_or(self.limits.leases_per_namespace),
                    waiters_per_lease: waiters_per_lease.unwrap_or(self.limits.waiters_per_lease),
                };
                Outcome::Done
            }
            Command::Bootstrap { .. } => unreachable!("the bootstrap is handled above"),
        }
    }

    fn bootstrap(&mut self, counter_start: u64, limits: Limits) -> Outcome {
        if !self.bootstrapped {
            assert!(counter_start < COUNTER_END, "the counter starts below 2^53");
            self.bootstrapped = true;
            self.counter = counter_start;
            self.limits = limits;
            self.tail = Tail::starting_at(counter_start);
        }
        Outcome::Done
    }

    /// Begins a new change and returns its number.
    fn next_revision(&mut self) -> u64 {
        self.counter += 1;
        assert!(self.counter < COUNTER_END, "the counter stays below 2^53");
        self.counter
    }

    /// Adds the event of the newest change to the results and to the remembered events. Renewals are not recorded.
    fn record(&mut self, context: &mut ApplyContext, kind: EventKind, lease: LeaseView, ended: Option<Hold>) {
        let revision = self.counter;
        let previous_labels = context.previous_labels.take();
        assert!(self.tail.newest().is_none_or(|newest| newest < revision), "every change has one event");
        let event = lease.map(|lease| Arc::new(Event { revision, kind, lease, ended, previous_labels }));
        self.tail.push(event.clone());
        if !self.follows_first_rules() {
            self.tail.bound_bytes();
        }
        context.applied.events.push(event);
    }

    fn slot(&self, key: &LeaseKey) -> Option<Slot> {
        self.names.get(&key.namespace)?.get(&key.name).copied()
    }

    /// Returns the shared empty map for an empty one, so that leases without labels cost no memory for them.
    fn shared(&self, labels: &Arc<Labels>) -> Arc<Labels> {
        if labels.is_empty() { self.no_labels.clone() } else { labels.clone() }
    }

    fn view(&self, slot: Slot) -> LeaseView {
        view::lease(self.slots.hot(slot), self.slots.cold(slot), self.queue_len(slot), self.clock)
    }

    /// Returns the lease clock: the largest stamp that was applied.
    #[must_use]
    pub const fn clock(&self) -> LeaseTime {
        self.clock
    }

    /// Returns the number of the newest change.
    #[must_use]
    pub const fn revision(&self) -> u64 {
        self.counter
    }

    /// Tells whether the bootstrap command was applied.
    #[must_use]
    pub const fn is_bootstrapped(&self) -> bool {
        self.bootstrapped
    }

    #[doc(hidden)]
    #[must_use]
    pub fn view_of(&self, key: &LeaseKey) -> Option<LeaseView> {
        self.slot(key).map(|slot| self.view(slot))
    }

    /// Returns the last 8 holds of a lease, newest first, the present one included.
    #[must_use]
    pub fn recent_holds(&self, key: &LeaseKey) -> Vec<Hold> {
        let Some(slot) = self.slot(key) else { return Vec::new() };
        let (hot, cold) = (self.slots.hot(slot), self.slots.cold(slot));
        let past = cold.past_holds().iter().rev().map(PastHold::hold);
        view::present_hold(hot, cold).into_iter().chain(past).take(RECENT_HOLDS).collect()
    }

    /// Returns the facts about the present hold of a lease or one of its last 8, and the default for any other token.
    #[must_use]
    pub fn hold_facts(&self, key: &LeaseKey, token: u64) -> HoldFacts {
        let Some(slot) = self.slot(key) else { return HoldFacts::default() };
        let (hot, cold) = (self.slots.hot(slot), self.slots.cold(slot));
        if hot.held && hot.token == token {
            return view::present_facts(cold);
        }
        let mut past = cold.past_holds().iter().rev();
        past.find(|hold| hold.token == token).map(PastHold::facts).unwrap_or_default()
    }

    #[doc(hidden)]
    #[must_use]
    pub fn views(&self, scope: &Scope, selector: &Selector) -> Vec<LeaseView> {
        let matching = |names: &BTreeMap<Arc<str>, Slot>| {
            let slots = names.values().filter(|slot| self.slots.cold(**slot).is_selected_by(selector));
            slots.map(|slot| self.view(*slot)).collect::<Vec<_>>()
        };
        match scope {
            Scope::All => self.names.values().flat_map(matching).collect(),
            Scope::Namespace(namespace) => self.names.get(namespace).map(matching).unwrap_or_default(),
        }
    }

    /// Returns the number of leases in a scope, subleases included.
    #[must_use]
    pub fn count(&self, scope: &Scope) -> u64 {
        match scope {
            Scope::All => self.slots.len() as u64,
            Scope::Namespace(namespace) => self.names.get(namespace).map_or(0, |names| names.len() as u64),
        }
    }

    /// Returns the waiters of a lease in the order of the queue, each with whether it is attached.
    #[must_use]
    pub fn queue(&self, key: &LeaseKey) -> Vec<(WaiterId, bool)> {
        let Some(queue) = self.slot(key).and_then(|slot| self.queues.get(&slot)) else { return Vec::new() };
        queue.iter().map(|(id, waiter)| (*id, waiter.presence == Presence::Attached)).collect()
    }

    /// Returns the first waiters of a lease, in the order of the queue.
    #[must_use]
    pub fn first_waiters(&self, key: &LeaseKey, limit: usize) -> Vec<QueuePlace> {
        let queue = self.slot(key).and_then(|slot| self.queues.get(&slot));
        let place = |(_, waiter): (_, &Waiter)| QueuePlace {
            holder: waiter.holder.clone(),
            waited_ms: waiter.since.map(|since| self.clock.since(since)),
            is_attached: waiter.presence == Presence::Attached,
        };
        queue.into_iter().flat_map(|queue| queue.iter()).take(limit).map(place).collect()
    }

    /// Returns the terms of the waiters that [`Self::first_waiters`] returns, each with whether it is the successor.
    #[must_use]
    pub fn waiter_terms(&self, key: &LeaseKey, limit: usize) -> Vec<(Terms, bool)> {
        let waiters = self.slot(key).and_then(|slot| self.queues.get(&slot)).into_iter().flat_map(|queue| queue.iter());
        waiters.take(limit).map(|(_, waiter)| (waiter.bid.terms, waiter.bid.is_successor)).collect()
    }

    /// Returns the number of subleases that are held.
    #[must_use]
    pub fn subleases_held(&self) -> u64 {
        self.subleases.groups.values().map(|group| u64::from(group.len())).sum()
    }

    /// Returns how often holds have yielded, shards have moved, and the like.
    #[must_use]
    pub const fn counts(&self) -> Counts {
        self.counts
    }

    /// Remembers for ever that the cluster uses this version. All replicas must call it at the same place of the log.
    /// Builds that do not have this method cannot read the snapshots of the table afterwards.
    pub fn use_version(&mut self, version: u32) {
        if version > self.version {
            self.version = version;
            // The timers follow from the rules, and must be those that a snapshot of this table would get.
            for slot in self.settling.keys().chain(self.subleases.workers.keys()).copied().collect::<Vec<_>>() {
                self.arm_settling(slot);
            }
        }
    }

    fn has_results(&self) -> bool {
        // bug_results_before_version: a table of version 7 takes up new rules, while older replicas keep theirs.
        self.version >= WITH_RESULTS || crate::bug!("bug_results_before_version")
    }

    const fn has_accounts(&self) -> bool {
        self.version >= WITH_ACCOUNTS
    }

    const fn has_relaxed_jobs(&self) -> bool {
        self.version >= WITH_RELAXED_JOBS
    }

    const fn has_safeguards(&self) -> bool {
        self.version >= WITH_SAFEGUARDS
    }

    /// Returns the newest version that [`Self::use_version`] was given, or 0.
    #[must_use]
    pub const fn version(&self) -> u32 {
        self.version
    }

    /// Returns the limits that are in force.
    #[must_use]
    pub const fn limits(&self) -> Limits {
        self.limits
    }

    /// Returns the sizes of the table.
    #[must_use]
    pub fn totals(&self) -> Totals {
        Totals {
            leases: self.slots.len() as u64,
            held: (self.tokens.len() + self.placeholders) as u64,
            waiters: self.requests.len() as u64,
            ended: self.ended.len() as u64,
        }
    }

    #[doc(hidden)]
    pub fn event_views_after(&self, revision: u64) -> Result<Vec<EventView>, Compacted> {
        self.tail.after(revision)
    }

    /// Returns the oldest revision after which a watch can still start.
    #[must_use]
    pub const fn watch_floor(&self) -> u64 {
        self.tail.floor()
    }
}

/// Tells whether the command takes effect before the expiries of its entry.
#[deny(clippy::wildcard_enum_match_arm)]
fn runs_before_expiry(command: &Command) -> bool {
    match command {
        Command::Renew(_)
        | Command::Release { .. }
        | Command::Abandon(_)
        | Command::Complete(_)
        | Command::KeepSession { .. } => true,
        Command::Replace(replace) => replace.hold.runs_before_expiry(),
        Command::Revoke(_)
        | Command::Yield(_)
        | Command::Acquire(_)
        | Command::AcquireRun(_)
        | Command::UpdateJob(_)
        | Command::Detach(_)
        | Command::Put(_)
        | Command::Delete(_)
        | Command::SetData(_)
        | Command::Report
        | Command::SetLimits { .. }
        | Command::Bootstrap { .. } => false,
    }
}
