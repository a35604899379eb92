//! The clocks of simulated machines, which drift, jump and are slewed. True time is turmoil's.

use std::{cell::Cell, fmt, sync::Arc, time::Duration};

use parking_lot::Mutex;

thread_local! {
    /// The true time while the process of a replica runs, which happens outside of turmoil.
    static PROCESS_TIME: Cell<Option<Duration>> = const { Cell::new(None) };
}

/// Returns the true time in nanoseconds, 0 outside of a simulated host or process.
pub(crate) fn now() -> u64 {
    nanoseconds(PROCESS_TIME.get().or_else(turmoil::sim_elapsed).unwrap_or_default())
}

/// Returns what a correct wall clock shows.
pub(crate) fn true_unix_ms() -> u64 {
    1_700_000_000_000 + now() / 1_000_000
}

/// Runs a step of a process at this true time.
pub(crate) fn at(now: Duration, step: impl FnOnce()) {
    PROCESS_TIME.set(Some(now));
    step();
    PROCESS_TIME.set(None);
}

/// Returns a length of time in nanoseconds.
pub(crate) fn nanoseconds(length: Duration) -> u64 {
    u64::try_from(length.as_nanos()).unwrap_or(u64::MAX)
}

/// The clocks of one machine. They go on while its processes are down.
#[derive(Clone)]
pub(crate) struct MachineClock {
    inner: Arc<Mutex<Clocks>>,
}

#[derive(Clone, Copy)]
struct Clocks {
    /// CLOCK_BOOTTIME and CLOCK_MONOTONIC_RAW.
    both: [Line; 2],
    /// The error of the wall clock in milliseconds.
    wall_offset: i64,
}

/// A clock that runs at one rate since its last change.
#[derive(Clone, Copy)]
struct Line {
    /// The true time of the last change.
    since: u64,
    /// The reading at the last change.
    reading: u64,
    /// The rate by which it runs too fast, in parts per billion.
    drift: i64,
    slew: Option<Slew>,
}

/// A time daemon that makes a clock gain for a while, then lose as much, and so on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Slew {
    /// The clock that is slewed: 0 or 1. The other one keeps the promise about clocks.
    pub(crate) clock: usize,
    /// The nanoseconds for which it gains.
    pub(crate) length: u64,
    /// The nanoseconds of its cycle that have passed when the run begins.
    pub(crate) phase: u64,
}

impl Slew {
    /// Returns the nanoseconds by which the clock is ahead. The rate is one twelfth, the default limit of chrony.
    fn ahead(self, now: u64) -> u64 {
        let in_cycle = now.wrapping_add(self.phase) % (2 * self.length);
        in_cycle.min(2 * self.length - in_cycle) / 12
    }
}

impl Line {
    fn at(&self, now: u64) -> u64 {
        self.unslewed(now).saturating_add(self.slew.map_or(0, |slew| slew.ahead(now)))
    }

    fn unslewed(&self, now: u64) -> u64 {
        let elapsed = i128::from(now.saturating_sub(self.since));
        let own = elapsed + elapsed * i128::from(self.drift) / 1_000_000_000;
        self.reading.saturating_add(u64::try_from(own.max(0)).unwrap_or(u64::MAX))
    }

    /// Returns the true time at which the clock shows a reading, unless it is changed before.
    fn when(&self, reading: u64) -> u64 {
        let most_ahead = self.slew.map_or(0, |slew| slew.length / 12);
        let (mut early, mut late) =
            (self.when_unslewed(reading.saturating_sub(most_ahead)), self.when_unslewed(reading));
        while early < late {
            let middle = early.midpoint(late);
            if self.at(middle) < reading { early = middle + 1 } else { late = middle }
        }
        late
    }

    fn when_unslewed(&self, reading: u64) -> u64 {
        let own = i128::from(reading.saturating_sub(self.reading));
        self.since.saturating_add(
            u64::try_from(own * 1_000_000_000 / (1_000_000_000 + i128::from(self.drift))).unwrap_or(u64::MAX),
        )
    }

    fn touch(&mut self, now: u64) {
        self.reading = self.unslewed(now);
        self.since = now;
    }
}

impl MachineClock {
    /// Creates clocks. `drifts` are the rates by which the two clocks run too fast, in parts per billion; `origin` is
    /// their first reading.
    pub(crate) fn new(drifts: [i64; 2], origin: u64, wall_offset: i64, slew: Option<Slew>) -> Self {
        let line =
            |at: usize, reading| Line { since: 0, reading, drift: drifts[at], slew: slew.filter(|it| it.clock == at) };
        let both = [line(0, origin), line(1, origin / 2)];
        Self { inner: Arc::new(Mutex::new(Clocks { both, wall_offset })) }
    }

    /// Changes the rates of both clocks.
    pub(crate) fn drift(&self, now: u64, drifts: [i64; 2]) {
        let mut clocks = self.inner.lock();
        for (line, drift) in clocks.both.iter_mut().zip(drifts) {
            line.touch(now);
            line.drift = drift;
        }
    }

    /// Moves both clocks forward at once, and the wall clock by `wall` milliseconds.
    pub(crate) fn jump(&self, now: u64, by: [Duration; 2], wall: i64) {
        let mut clocks = self.inner.lock();
        for (line, by) in clocks.both.iter_mut().zip(by) {
            line.touch(now);
            line.reading = line.reading.saturating_add(nanoseconds(by));
        }
        clocks.wall_offset += wall;
    }

    fn both(&self) -> [u64; 2] {
        let (clocks, now) = (*self.inner.lock(), now());
        clocks.both.map(|line| line.at(now))
    }

    /// Returns the true time at which the first of the two clocks shows its part of `reading`.
    pub(crate) fn when(&self, reading: tenure_client::clock::Readings) -> u64 {
        let clocks = *self.inner.lock();
        clocks.both[0].when(reading.boottime_ns).min(clocks.both[1].when(reading.monotonic_raw_ns))
    }
}

impl fmt::Debug for MachineClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MachineClock")
    }
}

impl tenure_server::clock::Clock for MachineClock {
    fn readings(&self) -> tenure_server::clock::Readings {
        let [boottime_ns, monotonic_raw_ns] = self.both();
        tenure_server::clock::Readings { boottime_ns, monotonic_raw_ns }
    }

    fn wall_unix_ms(&self) -> u64 {
        let offset = self.inner.lock().wall_offset;
        true_unix_ms().saturating_add_signed(offset)
    }
}

impl tenure_client::clock::Clock for MachineClock {
    fn readings(&self) -> tenure_client::clock::Readings {
        let [boottime_ns, monotonic_raw_ns] = self.both();
        tenure_client::clock::Readings { boottime_ns, monotonic_raw_ns }
    }
}
