//! Slows down the handovers of a lease whose holders crash in a loop.

use std::{
    collections::{BTreeSet, HashMap},
    time::Duration,
};

/// A death belongs to a loop if it follows the previous one within this time.
const MEMORY: Duration = Duration::from_secs(60);
const FIRST_PAUSE: Duration = Duration::from_millis(250);
const MAX_PAUSE: Duration = Duration::from_secs(15);

/// A namespace and a name.
type Lease = (String, String);

#[derive(Clone, Copy, Debug)]
struct Death {
    at: Duration,
    pause: Duration,
}

#[derive(Debug)]
pub(super) struct Pacing {
    capacity: usize,
    latest: HashMap<Lease, Death>,
    by_time: BTreeSet<(Duration, Lease)>,
}

impl Pacing {
    pub(super) fn new(capacity: usize) -> Self {
        Self { capacity, latest: HashMap::new(), by_time: BTreeSet::new() }
    }

    /// Returns the pause before the handover. If the table is full, the oldest death is forgotten.
    pub(super) fn note_death(&mut self, lease: &Lease, now: Duration) -> Duration {
        let previous = self.latest.remove(lease);
        if let Some(previous) = previous {
            self.by_time.remove(&(previous.at, lease.clone()));
        }
        let is_recent = |at: Duration| now.saturating_sub(at) < MEMORY;
        while self.by_time.first().is_some_and(|(at, _)| !is_recent(*at) || self.latest.len() >= self.capacity) {
            self.by_time.pop_first().and_then(|(_, oldest)| self.latest.remove(&oldest));
        }
        let pause = match previous.filter(|previous| is_recent(previous.at)) {
            Some(previous) => (previous.pause * 2).clamp(FIRST_PAUSE, MAX_PAUSE),
            None => Duration::ZERO,
        };
        self.latest.insert(lease.clone(), Death { at: now, pause });
        self.by_time.insert((now, lease.clone()));
        pause
    }
}
