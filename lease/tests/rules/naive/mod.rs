//! A naive lease table, written from the rules and not from the code of the real one. It keeps plain lists, scans all
//! of them for every command, and expires every hold on time. The real table must give the same answers.

mod acquire;
mod commands;
mod healing;
mod holds;
mod numbered;
mod replace;
mod runs;
mod shards;
mod sharing;
mod timers;
mod yields;

use std::{collections::BTreeMap, sync::Arc};

use tenure_lease::{
    Acquire, Attachment, Command, EndReason, HoldChange, Limits, Refusal, ReleaseOutcome, Sender, Share, Terms,
    UnixMillis,
};

use super::fixture::{entry, namespace, version_for};

/// The content of an outcome, with the lease reduced to a few numbers.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum OutcomeSummary {
    Renewed(Vec<Result<u32, (EndReason, Option<String>)>>),
    Granted { token: u64, must_renew: bool },
    Queued { position: u32, waiter: u64, token: u64 },
    Denied { token: u64, waiters: u32 },
    Ended { token: u64, reason: EndReason },
    Released { outcome: ReleaseOutcome, token: Option<u64> },
    ShardsMismatch { in_use: u32 },
    Yielding { token: u64 },
    NoSuchWaiter { token: u64, waiters: u32 },
    Completed { revision: u64 },
    NotARun { token: u64, waiters: u32 },
    Put { revision: u64 },
    Deleted { token: u64, waiters: u32 },
    Done,
    Refused(Refusal),
}

/// The content of a notice. The first two numbers are the session and the waiter, the third is the token.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum NoticeSummary {
    Granted(u64, u64, u64),
    Offered(u64, u64, u64),
    Denied(u64, u64),
    Ended(u64, u64, EndReason),
    Moved(u64, u64),
}

/// The content of an event: its revision, its kind, the name of the lease, and the token and end reason of the hold
/// that it ended.
pub(crate) type EventSummary = (u64, u8, String, Option<(u64, EndReason)>);

/// The facts about a hold: its token, its due time, whether it has completed that, and its last renewal if it ran out.
pub(crate) type HoldSummary = (u64, Option<UnixMillis>, bool, Option<UnixMillis>);

/// The public fields of a lease and its queue.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct LeaseSummary {
    pub(crate) name: String,
    pub(crate) holder: Option<String>,
    pub(crate) last_holder: Option<String>,
    pub(crate) token: u64,
    pub(crate) deadline: Option<u64>,
    pub(crate) duration: u32,
    pub(crate) unclaimed: bool,
    pub(crate) expired: bool,
    pub(crate) transitions: u64,
    pub(crate) retention: Option<u64>,
    pub(crate) queue: Vec<(u64, bool)>,
    pub(crate) revision: u64,
    pub(crate) renew_revision: u64,
    pub(crate) create_revision: u64,
    pub(crate) attachment: Option<Arc<Attachment>>,
    pub(crate) attachment_revision: u64,
    pub(crate) share: Option<Share>,
    pub(crate) priority: i64,
    /// The number of held subleases, if the hold is a placeholder.
    pub(crate) subleases: Option<u32>,
    pub(crate) yield_at: Option<u64>,
    /// The terms of each waiter, and whether it is the successor.
    pub(crate) waiter_terms: Vec<(Terms, bool)>,
    pub(crate) shards: u32,
    /// The tokens that each waiter is offered.
    pub(crate) offered: Vec<Vec<u64>>,
    pub(crate) due_time: Option<UnixMillis>,
    pub(crate) done_until: Option<UnixMillis>,
    pub(crate) recent_holds: Vec<HoldSummary>,
}

/// The parameters of an acquire.
#[derive(Clone, Debug, PartialEq)]
struct Request {
    principal: Option<String>,
    holder: String,
    id: String,
    duration: u32,
    reclaim: bool,
    retention: u64,
    terms: Terms,
    /// The client and the number in the id, if the request was new at version 7.
    number: Number,
}

/// The client and the number of a request, which are none of its parameters.
#[derive(Clone, Debug, Default)]
struct Number(Option<(String, u64)>);

impl PartialEq for Number {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Request {
    /// Returns the request of a grant that nobody can repeat. The grant will have this token.
    fn without_id(principal: Option<String>, holder: &str, duration: u32, token: u64) -> Self {
        let (id, terms, number) = (format!("token-{token}"), Terms::default(), Number(None));
        Self { principal, holder: holder.into(), id, duration, reclaim: false, retention: 0, terms, number }
    }

    /// Tells whether the two are attempts of the same request, even if their parameters differ.
    fn has_id_of(&self, other: &Self) -> bool {
        self.principal == other.principal && self.holder == other.holder && self.id == other.id
    }
}

#[derive(Clone, Debug)]
struct Waiter {
    id: u64,
    request: Request,
    session: u64,
    since: u64,
    until: u64,
    is_successor: bool,
    /// True for a worker that takes over the older shards of its name.
    reclaims: bool,
    detached: Option<Detached>,
}

#[derive(Clone, Copy, Debug)]
struct Detached {
    since: u64,
    /// True if the waiter is attached again as soon as its session comes back.
    by_lapse: bool,
}

impl Waiter {
    /// Detaches the waiter because its stream has ended. If it was detached before, the earlier time counts.
    fn detach(&mut self, now: u64) {
        let since = self.detached.map_or(now, |detached| detached.since);
        self.detached = Some(Detached { since, by_lapse: false });
    }
}

#[derive(Clone, Debug)]
struct Hold {
    request: Request,
    deadline: u64,
    /// The waiter and the session of a grant from the queue that was not renewed yet.
    claim: Option<(u64, u64)>,
    yield_at: Option<u64>,
    is_successor: bool,
    /// True if the hold stands for those of the subleases. Its deadline means nothing then.
    is_placeholder: bool,
    /// The times from which a group grants shards and asks for yields, if the hold is its placeholder.
    grants_from: u64,
    yields_from: u64,
    renewed_at: u64,
    has_completed: bool,
    /// The time of the grant, if it has reclaimed a hold.
    reclaimed_at: Option<u64>,
}

impl Hold {
    /// Tells whether the time of a yield has passed.
    fn is_preempted(&self, now: u64) -> bool {
        self.yield_at.is_some_and(|time| now > time)
    }
}

#[derive(Clone, Debug, Default)]
struct Lease {
    /// True if the last worker of its group is gone without leaving.
    is_missed: bool,
    /// True if a run was granted under cluster version 9 or later. Without an account, an expired run is not a failure.
    has_account: bool,
    /// True if a run was granted under cluster version 9, or has failed under a later one.
    is_job: bool,
    /// The shards of its group that have expired or were released early, by number.
    troubles: BTreeMap<usize, healing::Trouble>,
    /// The place that was granted a shard last, from the first trouble on.
    turn: Option<u64>,
    data: Vec<u8>,
    data_sequences: Vec<u64>,
    hold: Option<Hold>,
    token: u64,
    duration: u32,
    last_holder: Option<String>,
    /// The principal of the newest grant other than a placeholder, or else of the creation.
    owner: Option<String>,
    expired: bool,
    transitions: u64,
    retention: Option<u64>,
    idle_since: u64,
    waiters: Vec<Waiter>,
    revision: u64,
    renew_revision: u64,
    create_revision: u64,
    attachment: Option<Arc<Attachment>>,
    attachment_revision: u64,
    done_until: Option<UnixMillis>,
    /// All holds that have ended, the oldest first.
    past: Vec<HoldSummary>,
}

impl Lease {
    /// Returns the time for which the lease is kept while it is idle. One that has completed a run is kept for ever.
    fn kept_for(&self) -> Option<u64> {
        self.retention.filter(|_| self.done_until.is_none() && !self.is_missed && !self.is_job)
    }

    fn is_shared(&self) -> bool {
        self.hold.as_ref().is_some_and(|hold| hold.is_placeholder)
    }

    /// Returns the deadline that is shown. That of a placeholder is always a whole duration away.
    fn deadline(&self, now: u64) -> Option<u64> {
        self.hold.as_ref().map(|hold| if hold.is_placeholder { now + u64::from(self.duration) } else { hold.deadline })
    }
}

/// An ended hold, or a bar if its token is 0.
#[derive(Clone, Debug)]
struct Ended {
    name: String,
    principal: Option<String>,
    holder: String,
    id: String,
    /// The parameters of the request; `None` if it never arrived.
    request: Option<Request>,
    token: u64,
    reason: EndReason,
    at: u64,
    /// The client and the number of a hold whose request had them.
    number: Option<(String, u64)>,
}

/// The highest number and the last end of the holds of one client that were forgotten early.
#[derive(Clone, Debug)]
struct Floor {
    /// The namespace, the principal and the client.
    client: (&'static str, Option<String>, String),
    number: u64,
    at: u64,
}

#[derive(Debug, Default)]
pub(crate) struct NaiveTable {
    limits: Limits,
    /// The largest numbers of ended holds and of bars to remember.
    capacity: (usize, usize),
    clock: u64,
    /// The principal that sent the present command.
    sender: Option<String>,
    pub(crate) counter: u64,
    /// The cluster version that the real table knows, or 0.
    pub(crate) version: u32,
    leases: BTreeMap<String, Lease>,
    /// The time at which each session was last kept alive, and whether it has lapsed.
    sessions: BTreeMap<u64, (u64, bool)>,
    ended: Vec<Ended>,
    floors: Vec<Floor>,
    notices: Vec<NoticeSummary>,
    events: Vec<EventSummary>,
    /// All tokens that were ever granted.
    pub(crate) tokens: Vec<u64>,
    /// The principal of each token that has one.
    owners: BTreeMap<u64, String>,
    /// All waiters that were ever queued, each with the name of its lease.
    pub(crate) waiters: Vec<(String, u64)>,
    /// All acquires that were ever granted or queued.
    pub(crate) requests: Vec<(Acquire, Terms)>,
}

const CREATED: u8 = 1;
const ACQUIRED: u8 = 2;
const RELEASED: u8 = 4;
const EXPIRED: u8 = 5;
const UPDATED: u8 = 6;
const DELETED: u8 = 7;

fn principal(senders: &[Sender], at: usize) -> Option<String> {
    senders.get(at)?.principal.as_ref().map(ToString::to_string)
}

impl NaiveTable {
    pub(crate) fn new(counter: u64, limits: Limits, capacity: (usize, usize)) -> Self {
        Self { counter, limits, capacity, ..Self::default() }
    }

    pub(crate) fn apply(
        &mut self,
        stamp: u64,
        commands: &[Command],
        senders: &[Sender],
    ) -> (Vec<OutcomeSummary>, Vec<NoticeSummary>, Vec<EventSummary>) {
        self.clock = self.clock.max(stamp);
        self.version = commands.iter().map(version_for).fold(self.version, u32::max);
        let runs_first = |(_, command): &(usize, &Command)| match command {
            Command::Complete(_) => true,
            Command::Replace(replace) => matches!(replace.hold, HoldChange::Renew { .. } | HoldChange::Release),
            _ => matches!(command, Command::Renew(_) | Command::Release { .. } | Command::KeepSession { .. }),
        };
        let mut outcomes: Vec<(usize, OutcomeSummary)> = Vec::new();
        for (at, command) in commands.iter().enumerate().filter(runs_first) {
            self.sender = principal(senders, at);
            outcomes.push((at, self.run(command)));
        }
        self.run_timers();
        for (at, command) in commands.iter().enumerate().filter(|command| !runs_first(command)) {
            self.sender = principal(senders, at);
            outcomes.push((at, self.run(command)));
        }
        self.remove_orphans();
        outcomes.sort_by_key(|(at, _)| *at);
        (
            outcomes.into_iter().map(|(_, outcome)| outcome).collect(),
            std::mem::take(&mut self.notices),
            std::mem::take(&mut self.events),
        )
    }

    pub(crate) fn leases(&self) -> Vec<LeaseSummary> {
        let summary = |(name, lease): (&String, &Lease)| LeaseSummary {
            name: name.clone(),
            holder: lease.hold.as_ref().map(|hold| hold.request.holder.clone()),
            last_holder: lease.last_holder.clone().filter(|_| lease.hold.is_none()),
            token: lease.token,
            deadline: lease.deadline(self.clock),
            duration: lease.duration,
            unclaimed: lease.hold.as_ref().is_some_and(|hold| hold.claim.is_some()),
            expired: lease.expired && lease.hold.is_none(),
            transitions: lease.transitions,
            retention: lease.kept_for(),
            queue: lease.waiters.iter().map(|waiter| (waiter.id, waiter.detached.is_none())).collect(),
            revision: lease.revision,
            renew_revision: lease.renew_revision,
            create_revision: lease.create_revision,
            attachment: lease.attachment.clone(),
            attachment_revision: lease.attachment_revision,
            share: lease.hold.as_ref().and_then(|hold| hold.request.terms.share),
            priority: lease.hold.as_ref().map_or(0, |hold| hold.request.terms.priority),
            subleases: lease.is_shared().then(|| self.holds(name).len() as u32),
            yield_at: lease.hold.as_ref().and_then(|hold| hold.yield_at),
            waiter_terms: lease.waiters.iter().map(|waiter| (waiter.request.terms, waiter.is_successor)).collect(),
            shards: lease.hold.as_ref().map_or(0, |hold| hold.request.terms.shards),
            offered: lease.waiters.iter().map(|waiter| self.offered(name, waiter.id)).collect(),
            due_time: lease.hold.as_ref().and_then(|hold| hold.request.terms.due_time),
            done_until: lease.done_until,
            recent_holds: lease.history().take(8).collect(),
        };
        self.leases.iter().map(summary).collect()
    }

    /// Returns the tokens of all holds, placeholders included.
    pub(crate) fn live_tokens(&self) -> Vec<u64> {
        self.leases.values().filter(|lease| lease.hold.is_some()).map(|lease| lease.token).collect()
    }

    /// Returns the holds that were asked to yield, each with its token and the name that it holds.
    pub(crate) fn yielding(&self) -> Vec<(u64, String)> {
        let yields = |lease: &Lease| lease.hold.as_ref().is_some_and(|hold| hold.yield_at.is_some());
        self.leases.iter().filter(|(_, lease)| yields(lease)).map(|(name, lease)| (lease.token, name.clone())).collect()
    }

    pub(crate) fn ended_count(&self) -> u64 {
        (self.ended.len() + self.floors.len()) as u64
    }

    /// Begins a new change and returns its number.
    fn next_revision(&mut self) -> u64 {
        self.counter += 1;
        self.counter
    }

    /// Tells whether the sender of the present command may renew or release the newest hold of a lease.
    fn may_use(&self, lease: &Lease) -> bool {
        !lease.is_shared() && (lease.owner.is_none() || self.sender.is_none() || lease.owner == self.sender)
    }

    fn lease(&mut self, name: &str) -> &mut Lease {
        self.leases.get_mut(name).expect("the lease exists")
    }

    fn hold(&mut self, name: &str) -> &mut Hold {
        self.lease(name).hold.as_mut().expect("the lease is held")
    }

    /// Returns a lease that the sender of the present command creates as the change `revision`.
    fn new_lease(&self, revision: u64) -> Lease {
        Lease { create_revision: revision, idle_since: self.clock, owner: self.sender.clone(), ..Lease::default() }
    }

    fn held_by_another(&self, lease: &Lease) -> Refusal {
        let holder = lease.last_holder.as_deref().unwrap_or_default().into();
        let left_ms = lease.deadline(self.clock).unwrap_or(0).saturating_sub(self.clock);
        Refusal::HeldByAnother { holder, token: lease.token, left_ms }
    }

    /// Returns the refusal if the namespace of a lease has no room for this many more.
    fn namespace_full(&self, name: &str, more: u64) -> Option<OutcomeSummary> {
        let groups = self.leases.keys().filter(|other| self.version >= 8 && namespace(other) == namespace(name));
        let shards = groups.flat_map(|it| (0..self.group(it).unwrap_or(0)).map(move |number| format!("{it}:{number}")));
        self.over_limit(name, more + shards.filter(|shard| !self.leases.contains_key(shard)).count() as u64)
    }

    /// Returns the same refusal, but reserves no room for shards.
    fn over_limit(&self, name: &str, more: u64) -> Option<OutcomeSummary> {
        let limit = self.limits.leases_per_namespace;
        let count = self.leases.keys().filter(|other| namespace(other) == namespace(name)).count() as u64;
        (count + more > limit).then_some(OutcomeSummary::Refused(Refusal::NamespaceFull { limit }))
    }
}
