//! The clocks that measure leases. No other module of this crate reads a clock: they all receive a [`Clock`].
//!
//! A holder must never rely on its lease for longer than the Raft leader waits before expiring it. Both read two
//! clocks. Between two readings, the holder counts the larger of the two elapsed times, and the Raft leader counts the
//! smaller.
//!
//! # Platforms
//! On Linux, the two clocks are `CLOCK_BOOTTIME` and `CLOCK_MONOTONIC_RAW`. On macOS, both readings come from
//! `CLOCK_MONOTONIC_RAW`, which there includes time spent in suspend and is never adjusted. The crate is tested only on
//! Linux. It does not compile on other platforms, because a clock that stops during suspend would let a holder rely on
//! an expired lease.

use std::{
    fmt,
    sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant, SystemTime},
};

/// A source of elapsed time. Simulators and tests can provide their own implementation.
pub trait Clock: Send + Sync + fmt::Debug + 'static {
    /// Reads two clocks that have different weaknesses: one may stop during suspend, and the other may be slewed.
    fn readings(&self) -> Readings;

    /// Returns whether this clock follows real time. If it does, the SDK also reads it from its timer thread. That
    /// protects leases from a blocked runtime, but would make a simulation nondeterministic. Default: `false`.
    fn follows_real_time(&self) -> bool {
        false
    }
}

/// Simultaneous readings of two clocks, in nanoseconds since arbitrary origins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Readings {
    /// The clock that includes time spent in suspend: `CLOCK_BOOTTIME` on Linux.
    pub boottime_ns: u64,
    /// The clock that NTP does not slew: `CLOCK_MONOTONIC_RAW` on Linux.
    pub monotonic_raw_ns: u64,
}

impl Readings {
    /// Returns the longest time that may have passed since `earlier`, which is the larger of the two clocks' elapsed
    /// times.
    #[must_use]
    pub fn elapsed_max(self, earlier: Self) -> Duration {
        let boottime = self.boottime_ns.saturating_sub(earlier.boottime_ns);
        Duration::from_nanos(boottime.max(self.monotonic_raw_ns.saturating_sub(earlier.monotonic_raw_ns)))
    }

    /// Returns these readings with `duration` added to both clocks.
    #[must_use]
    pub fn plus(self, duration: Duration) -> Self {
        let nanos = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        Self {
            boottime_ns: self.boottime_ns.saturating_add(nanos),
            monotonic_raw_ns: self.monotonic_raw_ns.saturating_add(nanos),
        }
    }

    /// Returns the shortest time that may remain until `deadline`. This is zero once either clock has reached it.
    #[must_use]
    pub fn until(self, deadline: Self) -> Duration {
        let boottime = deadline.boottime_ns.saturating_sub(self.boottime_ns);
        Duration::from_nanos(boottime.min(deadline.monotonic_raw_ns.saturating_sub(self.monotonic_raw_ns)))
    }
}

/// This machine's clocks.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn readings(&self) -> Readings {
        let [boottime_ns, monotonic_raw_ns] = system_readings();
        Readings { boottime_ns, monotonic_raw_ns }
    }

    fn follows_real_time(&self) -> bool {
        true
    }
}

#[cfg(any(target_os = "linux", target_os = "android"))]
fn system_readings() -> [u64; 2] {
    use rustix::time::{ClockId, clock_gettime};

    [ClockId::Boottime, ClockId::MonotonicRaw].map(|id| {
        let now = clock_gettime(id);
        nanoseconds(now.tv_sec, now.tv_nsec)
    })
}

#[cfg(target_os = "macos")]
fn system_readings() -> [u64; 2] {
    use nix::{libc::CLOCK_MONOTONIC_RAW, time::ClockId};

    // The clock exists on every macOS, so that reading it does not fail.
    let now = ClockId::from_raw(CLOCK_MONOTONIC_RAW).now().expect("macOS has this clock");
    [nanoseconds(now.tv_sec(), now.tv_nsec()); 2]
}

fn nanoseconds(seconds: impl TryInto<u64>, nanos: impl TryInto<u64>) -> u64 {
    seconds.try_into().unwrap_or(0) * 1_000_000_000 + nanos.try_into().unwrap_or(0)
}

/// Returns the machine's clocks as [`ClientBuilder::clock`](crate::ClientBuilder::clock) takes them.
pub(crate) fn system_clock() -> Arc<dyn Clock> {
    Arc::new(SystemClock)
}

/// Reads the clock that tokio's timers follow. It is not safe for deadlines.
#[expect(clippy::disallowed_methods, reason = "this file reads the clocks")]
pub(crate) fn timer_time() -> Duration {
    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    ORIGIN.elapsed()
}

/// The time of a client. It adds to the unslewed clock whatever the other one gains on it from one reading to the next.
/// With the larger total alone, an earlier lead of one clock would hide a later suspend or slew.
#[derive(Debug)]
pub(crate) struct HolderClock {
    source: Arc<dyn Clock>,
    drift: Mutex<Drift>,
}

/// The movement of the clock that counts suspend against the unslewed one.
#[derive(Debug, Default)]
struct Drift {
    /// The lead of the clock that counts suspend. `None`: the clocks have not been read yet.
    offset_ns: Option<i128>,
    /// The sum of all rises of the offset.
    gained_ns: u64,
}

impl HolderClock {
    pub(crate) fn shared(source: Arc<dyn Clock>) -> Arc<Self> {
        Arc::new(Self { source, drift: Mutex::default() })
    }

    /// Returns the clock that all clients without a custom one share, so that one reading serves them all.
    pub(crate) fn system() -> &'static Arc<Self> {
        static SYSTEM: LazyLock<Arc<HolderClock>> = LazyLock::new(|| HolderClock::shared(system_clock()));
        &SYSTEM
    }

    pub(crate) fn follows_real_time(&self) -> bool {
        self.source.follows_real_time()
    }

    /// Returns the time of day for a report, or `None` under a simulated clock. No decision may depend on it.
    #[expect(clippy::disallowed_methods, reason = "this file reads the clocks")]
    pub(crate) fn wall_time(&self) -> Option<SystemTime> {
        self.follows_real_time().then(SystemTime::now)
    }

    fn drift(&self) -> MutexGuard<'_, Drift> {
        self.drift.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the time. Compare it only with other readings of this clock.
    pub(crate) fn readings(&self) -> Readings {
        let mut drift = self.drift();
        // A thread can be paused between two clocks. Two readings bound the offset, which moves only as far as these
        // bounds demand. Otherwise every pause would count twice, and a busy caller would make the time run fast.
        let (first, second) = (self.source.readings(), self.source.readings());
        let least = i128::from(first.boottime_ns) - i128::from(second.monotonic_raw_ns);
        let most = i128::from(second.boottime_ns) - i128::from(first.monotonic_raw_ns);
        let offset = drift.offset_ns.unwrap_or(least);
        drift.gained_ns = drift.gained_ns.saturating_add(u64::try_from(least - offset).unwrap_or(0));
        drift.offset_ns = Some(offset.min(most).max(least));
        Readings { monotonic_raw_ns: second.monotonic_raw_ns.saturating_add(drift.gained_ns), ..second }
    }

    /// Returns what the source shows at a time of this clock, if its two clocks run alike from now on.
    pub(crate) fn source_readings_at(&self, time: Readings) -> Readings {
        Readings { monotonic_raw_ns: time.monotonic_raw_ns.saturating_sub(self.drift().gained_ns), ..time }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two clocks that agree, read by a thread that is paused between them at every third reading.
    #[derive(Debug, Default)]
    struct PausedReader(Mutex<(u64, u64)>);

    impl Clock for PausedReader {
        fn readings(&self) -> Readings {
            let (count, now) = &mut *self.0.lock().unwrap();
            let boottime_ns = *now;
            *count += 1;
            *now += if *count % 3 == 0 { 1_000_000 } else { 0 };
            Readings { boottime_ns, monotonic_raw_ns: *now }
        }
    }

    #[test]
    fn pauses_between_the_two_clocks_count_once() {
        let clock = HolderClock::shared(Arc::new(PausedReader::default()));
        let begun = clock.readings();
        let ended = (0..1_500).map(|_| clock.readings()).fold(begun, |_, now| now);
        assert_eq!(ended.elapsed_max(begun), Duration::from_secs(1));
    }

    #[test]
    fn faster_clock_counts() {
        let earlier = Readings { boottime_ns: 10, monotonic_raw_ns: 1_000 };
        let suspended = Readings { boottime_ns: 5_010, monotonic_raw_ns: 1_001 };
        let slewed = Readings { boottime_ns: 11, monotonic_raw_ns: 3_000 };
        assert_eq!(suspended.elapsed_max(earlier), Duration::from_nanos(5_000));
        assert_eq!(slewed.elapsed_max(earlier), Duration::from_nanos(2_000));
    }

    #[test]
    fn deadline_has_passed_when_either_clock_has_reached_it() {
        let deadline = Readings::default().plus(Duration::from_nanos(100));
        assert_eq!(Readings { boottime_ns: 10, monotonic_raw_ns: 40 }.until(deadline), Duration::from_nanos(60));
        assert_eq!(Readings { boottime_ns: 100, monotonic_raw_ns: 40 }.until(deadline), Duration::ZERO);
    }

    #[test]
    fn clock_that_went_back_counts_as_standing_still() {
        let later = Readings { boottime_ns: 10, monotonic_raw_ns: 10 };
        assert_eq!(Readings::default().elapsed_max(later), Duration::ZERO);
    }

    #[test]
    fn system_clock_moves_forward() {
        let before = SystemClock.readings();
        std::thread::sleep(Duration::from_millis(20));
        let after = SystemClock.readings();
        // The sleep is measured by a third clock, which may be slewed by a tenth.
        let least = before.plus(Duration::from_millis(15));
        assert!(after.boottime_ns >= least.boottime_ns && after.monotonic_raw_ns >= least.monotonic_raw_ns);
    }
}
