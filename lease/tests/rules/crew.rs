//! Workers that behave as the SDKs do: they claim what they are granted, renew it, and release it when they are asked.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use tenure_lease::{
    Acquire, Applied, Command, EventKind, Lease, LeaseView, Outcome, Renew, RenewItem, SessionId, Terms, WaiterId,
};

use super::fixture::{Fixture, asking_with, entry, keep, queued, release, release_request, upgrade_and_apply, waiting};

pub(crate) const DURATION_MS: u64 = 15_000;
/// The time between two entries, which is also the time that a worker needs to claim or to drain a shard.
pub(crate) const STEP_MS: u64 = 20;
/// The largest group whose table is checked after every entry with a change.
const SMALL: u32 = 100;

pub(crate) fn worker(count: u32) -> Terms {
    Terms { shards: count, ..Terms::default() }
}

/// Returns the request of a worker for the lease `a`, through session 1. Its id is its name.
pub(crate) fn place(holder: &str) -> Acquire {
    Acquire { duration_ms: DURATION_MS as u32, ..waiting("a", holder, holder, 86_400_000, 1) }
}

/// Returns the request of a worker that has restarted and wants its shards back.
pub(crate) fn comeback(holder: &str) -> Acquire {
    Acquire { reclaim: true, request_id: format!("{holder}-again").into(), ..place(holder) }
}

pub(crate) fn names(count: usize) -> Vec<String> {
    (0..count).map(|n| format!("w{n}")).collect()
}

/// A shard that went to another holder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Move {
    pub(crate) from: Arc<str>,
    pub(crate) to: Arc<str>,
    /// The time for which the shard had no holder.
    pub(crate) gap_ms: u64,
}

/// The workers of the lease `a`. They know only what the events of the table have told them.
pub(crate) struct Crew {
    pub(crate) fixture: Fixture,
    count: u32,
    /// The shards that are held, by their numbers.
    pub(crate) held: BTreeMap<u32, LeaseView>,
    /// The last holder of each shard that has had one, and the end of that hold.
    last: BTreeMap<u32, (Arc<str>, u64)>,
    pub(crate) moves: Vec<Move>,
    /// The workers that send nothing.
    pub(crate) silent: BTreeSet<String>,
    /// The workers that renew, but release nothing.
    pub(crate) stuck: BTreeSet<String>,
    /// The sessions that are kept alive.
    pub(crate) sessions: Vec<u64>,
    /// The most events that one entry has had.
    pub(crate) most_events: usize,
    /// The shards that were granted or asked to yield since the last step.
    news: Vec<LeaseView>,
}

impl Crew {
    pub(crate) fn new(count: u32) -> Self {
        Self::on(Fixture::new(), count)
    }

    pub(crate) fn on(fixture: Fixture, count: u32) -> Self {
        let (held, last, moves, news) = (BTreeMap::new(), BTreeMap::new(), Vec::new(), Vec::new());
        let (silent, stuck) = (BTreeSet::new(), BTreeSet::new());
        Self { fixture, count, held, last, moves, silent, stuck, sessions: vec![1], most_events: 0, news }
    }

    /// Returns a group in which the workers `w0`, `w1` and so on hold and have claimed all shards.
    pub(crate) fn running(count: u32, workers: usize) -> Self {
        let mut crew = Self::new(count);
        for name in names(workers) {
            crew.join(&name);
        }
        crew.run_for(3000);
        crew.assert_balanced(workers);
        crew
    }

    pub(crate) fn now(&self) -> u64 {
        self.fixture.table.clock().0
    }

    /// Applies an entry with one command, without letting time pass.
    pub(crate) fn send(&mut self, command: Command) -> Applied {
        self.apply(self.now(), vec![command])
    }

    pub(crate) fn ask(&mut self, acquire: Acquire) -> Outcome {
        self.send(asking_with(acquire, worker(self.count))).outcomes.remove(0)
    }

    #[track_caller]
    pub(crate) fn join(&mut self, holder: &str) -> WaiterId {
        queued(&self.ask(place(holder))).1
    }

    /// Repeats the request of a worker through another session.
    pub(crate) fn come_back(&mut self, holder: &str, session: u64) {
        queued(&self.ask(Acquire { session: SessionId(session), ..place(holder) }));
    }

    /// Ends the place of a worker, which keeps its shards.
    pub(crate) fn leave(&mut self, holder: &str) -> Applied {
        self.send(release_request("a", holder, holder))
    }

    /// Ends the place of a worker, and releases its shards.
    pub(crate) fn stop(&mut self, holder: &str) {
        self.leave(holder);
        let releases = self.shards_of(holder).iter().map(|number| release("a", self.held[number].token)).collect();
        self.apply(self.now(), releases);
    }

    /// Lets one step of time pass, in which the workers react to what they have heard.
    pub(crate) fn step(&mut self) -> Applied {
        let now = self.now() + STEP_MS;
        let news = std::mem::take(&mut self.news);
        let is_alive = |lease: &&LeaseView| !self.silent.contains(holder_of(lease));
        let item = |lease: &LeaseView| RenewItem { token: lease.token, duration_ms: None, key: None };
        let items = match now % 5000 < STEP_MS {
            true => self.held.values().filter(is_alive).map(item).collect(),
            false => news.iter().filter(is_alive).map(item).collect(),
        };
        let mut commands: Vec<Command> = self.sessions.iter().copied().map(keep).collect();
        commands.push(Command::Renew(Renew { items }));
        let drains = |lease: &&LeaseView| lease.standing().yield_at.is_some() && !self.stuck.contains(holder_of(lease));
        commands.extend(news.iter().filter(is_alive).filter(drains).map(|lease| release("a", lease.token)));
        self.apply(now, commands)
    }

    pub(crate) fn run_for(&mut self, ms: u64) {
        for _ in 0..ms / STEP_MS {
            self.step();
        }
    }

    fn apply(&mut self, now: u64, commands: Vec<Command>) -> Applied {
        let applied = upgrade_and_apply(&mut self.fixture.table, entry(now, commands), false);
        if self.count <= SMALL && !applied.events.is_empty() {
            self.fixture.table.check_invariants();
        }
        self.most_events = self.most_events.max(applied.events.len());
        for event in &applied.events {
            let Some(number) = event.lease.number() else { continue };
            if let Some(hold) = &event.ended {
                self.held.remove(&number);
                self.last.insert(number, (hold.holder.clone(), now));
            }
            let Some(holder) = event.lease.holder.clone() else { continue };
            let before = self.held.insert(number, event.lease());
            self.news.push(event.lease());
            if event.kind == EventKind::Acquired {
                assert!(before.is_none(), "the shard {number} has two holders");
                let last = self.last.get(&number).filter(|(from, _)| *from != holder).cloned();
                self.moves.extend(last.map(|(from, since)| Move { from, to: holder, gap_ms: now - since }));
            }
        }
        applied
    }

    pub(crate) fn shards_of(&self, holder: &str) -> Vec<u32> {
        self.held.iter().filter(|(_, lease)| holder_of(lease) == holder).map(|(number, _)| *number).collect()
    }

    pub(crate) fn yielding(&self) -> Vec<u32> {
        self.held.iter().filter(|(_, lease)| lease.standing().yield_at.is_some()).map(|(number, _)| *number).collect()
    }

    pub(crate) fn tokens(&self) -> Vec<u64> {
        self.held.values().map(|lease| lease.token).collect()
    }

    /// Checks that so many workers hold all shards, that none yields, and that their counts differ by at most 1.
    #[track_caller]
    pub(crate) fn assert_balanced(&self, workers: usize) {
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        self.held.values().for_each(|lease| *counts.entry(holder_of(lease)).or_default() += 1);
        let all = self.count as usize;
        assert_eq!((self.held.len(), counts.len(), self.yielding()), (all, workers.min(all), Vec::new()));
        assert!(counts.values().all(|count| (all / workers..=all.div_ceil(workers)).contains(count)), "{counts:?}");
        assert_eq!(self.fixture.table.shards_without_holder(), 0);
    }
}

pub(crate) fn holder_of(lease: &Lease) -> &str {
    lease.holder.as_deref().expect("the shard is held")
}
