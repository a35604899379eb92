//! The entries that are under way, and what the next one may have beside them.
//!
//! All of them together have about as many ordinary commands and bytes as one entry may have. So a renewal waits behind
//! no more work where entries overlap than where they do not.

use std::time::Duration;

use super::queue::Job;
use crate::{
    base::{clock::Readings, overlap::Overlap},
    storage::wire::nature::Class,
};

/// The largest number of commands in an entry. The limit on its bytes is what a follower can take, write and fsync
/// without delaying the heartbeat.
pub(super) const MAX_ENTRY_COMMANDS: usize = 4_096;
pub(super) const MAX_ENTRY_BYTES: usize = 1 << 20;

/// The bytes under way from which not even renewals get a further entry.
const MAX_BYTES: usize = 3 * MAX_ENTRY_BYTES;

/// The time beyond the round trip above which an entry counts as slow. A slow entry halves the number of ordinary
/// commands that may be under way, down to [`MIN_WRITES`], and a fast one doubles it.
const SLOW_ENTRY: Duration = Duration::from_millis(40);
const MIN_WRITES: usize = 256;

/// Under a light load, an entry begins at once beside others, because a timer would take as long as the round trip
/// between zones. The load is light with fewer entries and commands under way than these.
const LIGHT_ENTRIES: usize = 4;
const LIGHT_COMMANDS: usize = 8;
/// The round trip below which that makes writes slower, because CPU and not the network is their wait.
const MIN_ROUND_TRIP: Duration = Duration::from_micros(500);

/// The commands of entries, the ordinary ones among them, and the bytes of all.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Load {
    commands: usize,
    writes: usize,
    bytes: usize,
}

impl Load {
    pub(super) fn of(jobs: &[Job]) -> Self {
        let writes = jobs.iter().filter(|job| matches!(job.class, Class::Ordinary)).count();
        Self { commands: jobs.len(), writes, bytes: jobs.iter().map(|job| job.size).sum() }
    }
}

/// The entries of one raft leader that have no result yet.
#[derive(Debug)]
pub(super) struct Window {
    entries: usize,
    load: Load,
    /// The number of ordinary commands that may be under way.
    max_writes: usize,
    newest_at: Readings,
}

impl Window {
    pub(super) fn new() -> Self {
        Self { entries: 0, load: Load::default(), max_writes: MAX_ENTRY_COMMANDS, newest_at: Readings::default() }
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.entries == 0
    }

    /// Returns the time until the next entry may begin. `None`: another one must end first.
    pub(super) fn opens_in(&self, round_trip: Duration, now: Readings) -> Option<Duration> {
        let is_light =
            self.entries < LIGHT_ENTRIES && self.load.commands < LIGHT_COMMANDS && self.load.bytes < MAX_BYTES;
        if self.is_empty() || (is_light && round_trip >= MIN_ROUND_TRIP) {
            return Some(Duration::ZERO);
        }
        let overlap = Overlap::for_round_trip(round_trip);
        let rest = overlap.gap.saturating_sub(Duration::from_nanos(now.elapsed_min(self.newest_at)));
        (self.entries < overlap.most && self.load.bytes < MAX_BYTES).then_some(rest)
    }

    /// Returns the number of ordinary commands that the next entry may have.
    pub(super) const fn free_writes(&self) -> usize {
        if self.load.bytes < MAX_ENTRY_BYTES || self.load.writes == 0 {
            self.max_writes.saturating_sub(self.load.writes)
        } else {
            0
        }
    }

    pub(super) const fn begin(&mut self, load: Load, now: Readings) {
        self.entries += 1;
        self.load.commands += load.commands;
        self.load.writes += load.writes;
        self.load.bytes += load.bytes;
        self.newest_at = now;
    }

    /// Takes out an entry that has taken this time beyond the round trip.
    pub(super) fn end(&mut self, load: Load, took: Duration) {
        self.entries -= 1;
        self.load.commands -= load.commands;
        self.load.writes -= load.writes;
        self.load.bytes -= load.bytes;
        if took > SLOW_ENTRY {
            self.max_writes = (self.max_writes / 2).max(MIN_WRITES);
        } else if took < SLOW_ENTRY / 2 {
            self.max_writes = (self.max_writes * 2).min(MAX_ENTRY_COMMANDS);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_entries_have_fewer_writes_and_fast_ones_more_again() {
        let mut window = Window::new();
        let free = [1, 30, 41, 41, 41, 41, 41, 30, 19].map(|ms| {
            window.begin(Load::default(), Readings::default());
            window.end(Load::default(), Duration::from_millis(ms));
            window.free_writes()
        });
        assert_eq!(free, [4_096, 4_096, 2_048, 1_024, 512, 256, 256, 256, 512]);
    }

    #[test]
    fn few_small_entries_begin_without_a_timer_where_the_network_is_the_wait() {
        let at_once = |round_trip_us, load| {
            let mut window = Window::new();
            let round_trip = Duration::from_micros(round_trip_us);
            while window.opens_in(round_trip, Readings::default()) == Some(Duration::ZERO) {
                window.begin(load, Readings::default());
            }
            window.entries
        };
        let one = Load { commands: 1, writes: 1, bytes: 100 };
        assert_eq!([0, 400, 500, 2_000, 80_000].map(|round_trip_us| at_once(round_trip_us, one)), [1, 1, 4, 4, 4]);
        assert_eq!(at_once(2_000, Load { commands: 4, ..one }), 2);
        assert_eq!(at_once(2_000, Load { bytes: MAX_BYTES, ..one }), 1);
    }

    #[test]
    fn entries_under_way_leave_room_for_renewals_last() {
        let (mut window, now) = (Window::new(), Readings::default());
        let [near, far] = [0, 30].map(Duration::from_millis);
        window.begin(Load { commands: 4_000, writes: 4_000, bytes: 1 }, now);
        assert_eq!((window.opens_in(near, now), window.free_writes()), (None, 96));
        window.begin(Load { commands: 1, writes: 1, bytes: MAX_ENTRY_BYTES }, now);
        assert_eq!((window.opens_in(far, now), window.free_writes()), (Some(Overlap::for_round_trip(far).gap), 0));
        window.begin(Load { commands: 1, writes: 0, bytes: MAX_BYTES }, now);
        assert_eq!(window.opens_in(far, now), None);
    }
}
