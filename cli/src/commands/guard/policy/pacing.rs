//! Slows down the handovers of a lease whose holders crash in a loop.

use std::{
    collections::{BTreeSet, HashMap},
    time::Duration,
};

/// Processes that ran at the same time and die within this time of the first are one crash.
const TOGETHER: Duration = Duration::from_secs(2);
/// A crash belongs to a loop if it follows the previous one within this time.
const MEMORY: Duration = Duration::from_secs(60);
const FIRST_PAUSE: Duration = Duration::from_millis(250);
const MAX_PAUSE: Duration = Duration::from_secs(15);

/// A namespace and a name.
pub(super) type Lease = (String, String);

#[derive(Clone, Copy, Debug)]
pub(super) struct Crash {
    /// The time of its first death.
    at: Duration,
    /// The pause before each of its handovers.
    pub(super) pause: Duration,
}

#[derive(Debug)]
pub(super) struct Pacing {
    capacity: usize,
    latest: HashMap<Lease, Crash>,
    by_time: BTreeSet<(Duration, Lease)>,
}

impl Pacing {
    pub(super) fn new(capacity: usize) -> Self {
        Self { capacity, latest: HashMap::new(), by_time: BTreeSet::new() }
    }

    /// Returns the crash to which the death of a process belongs.
    pub(super) fn crash_of(&self, lease: &Lease, first_seen: Duration, now: Duration) -> Crash {
        match self.latest.get(lease).filter(|latest| now.saturating_sub(latest.at) < MEMORY) {
            Some(latest) if first_seen < latest.at && now.saturating_sub(latest.at) < TOGETHER => *latest,
            Some(latest) => Crash { at: now, pause: (latest.pause * 2).clamp(FIRST_PAUSE, MAX_PAUSE) },
            None => Crash { at: now, pause: Duration::ZERO },
        }
    }

    /// Remembers the crash of a holder, unless a later one is known. If the table is full, the oldest is forgotten.
    pub(super) fn remember(&mut self, lease: Lease, crash: Crash) {
        if self.latest.get(&lease).is_some_and(|latest| latest.at >= crash.at) {
            return;
        }
        if let Some(previous) = self.latest.remove(&lease) {
            self.by_time.remove(&(previous.at, lease.clone()));
        }
        let is_old = |at: Duration| crash.at.saturating_sub(at) >= MEMORY;
        while self.by_time.first().is_some_and(|(at, _)| is_old(*at) || self.latest.len() >= self.capacity) {
            self.by_time.pop_first().and_then(|(_, oldest)| self.latest.remove(&oldest));
        }
        self.latest.insert(lease.clone(), crash);
        self.by_time.insert((crash.at, lease));
    }
}
