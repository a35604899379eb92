//! The only file of this crate that reads a clock. All other code takes a [`Clock`].

use std::{
    fmt,
    sync::Arc,
    time::{Duration, SystemTime},
};

use rustix::time::{ClockId, clock_gettime};

/// A source of time. The simulator has its own.
pub trait Clock: Send + Sync + fmt::Debug + 'static {
    /// Reads two clocks of elapsed time that err differently: the second one stops during suspension, and slewing bends
    /// the first.
    fn readings(&self) -> Readings;

    /// Returns the milliseconds since 1970, for people to read.
    fn wall_unix_ms(&self) -> u64;
}

/// The readings of two clocks, in nanoseconds since arbitrary origins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Readings {
    /// The reading of CLOCK_BOOTTIME, which counts suspension.
    pub boottime_ns: u64,
    /// The reading of CLOCK_MONOTONIC_RAW, which NTP does not slew.
    pub monotonic_raw_ns: u64,
}

impl Readings {
    /// Returns the nanoseconds that have surely elapsed since `earlier`: the smaller progress of the two clocks.
    #[must_use]
    pub fn elapsed_min(self, earlier: Self) -> u64 {
        let boottime = self.boottime_ns.saturating_sub(earlier.boottime_ns);
        boottime.min(self.monotonic_raw_ns.saturating_sub(earlier.monotonic_raw_ns))
    }

    /// Returns the later reading of each clock.
    pub(crate) fn latest(self, other: Self) -> Self {
        Self {
            boottime_ns: self.boottime_ns.max(other.boottime_ns),
            monotonic_raw_ns: self.monotonic_raw_ns.max(other.monotonic_raw_ns),
        }
    }
}

/// The machine's clocks.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemClock;

impl SystemClock {
    /// Returns the clock as `run` takes it.
    #[must_use]
    pub fn shared() -> Arc<dyn Clock> {
        Arc::new(Self)
    }
}

fn nanoseconds(id: ClockId) -> u64 {
    let t = clock_gettime(id);
    u64::try_from(t.tv_sec).unwrap_or(0) * 1_000_000_000 + u64::try_from(t.tv_nsec).unwrap_or(0)
}

#[cfg(not(target_os = "macos"))]
fn system_readings() -> [u64; 2] {
    [ClockId::Boottime, ClockId::MonotonicRaw].map(nanoseconds)
}

/// Reads the clocks of macOS that nothing slews. The first one counts suspension, and the second one does not.
#[cfg(target_os = "macos")]
fn system_readings() -> [u64; 2] {
    use nix::libc::{CLOCK_MONOTONIC_RAW, CLOCK_UPTIME_RAW};

    [CLOCK_MONOTONIC_RAW, CLOCK_UPTIME_RAW].map(|id| {
        let now = Duration::from(nix::time::ClockId::from_raw(id).now().expect("macOS has this clock"));
        u64::try_from(now.as_nanos()).unwrap_or(0)
    })
}

impl Clock for SystemClock {
    fn readings(&self) -> Readings {
        let [boottime_ns, monotonic_raw_ns] = system_readings();
        Readings { boottime_ns, monotonic_raw_ns }
    }

    // This clock is read through libc, and the two above are read from the kernel, so that a test can make only this
    // one jump (libfaketime).
    #[expect(clippy::disallowed_methods, reason = "the one place")]
    fn wall_unix_ms(&self) -> u64 {
        let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        u64::try_from(since.as_millis()).unwrap_or(0)
    }
}

/// A moment of the machine's clock, for metrics and traces. No decision may depend on it, because a simulation does not
/// control it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Moment(u64);

impl Moment {
    pub(crate) fn now() -> Self {
        Self(nanoseconds(ClockId::Monotonic))
    }

    pub(crate) fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }

    /// Returns what the wall clock showed at this moment.
    pub(crate) fn wall(self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_nanos(nanoseconds(ClockId::Realtime)) - Self::now().since(self)
    }
}

/// Returns the time of tokio's timers, on which Raft's timeouts run. It may stand still during a suspend, so it must
/// never measure a lease.
#[allow(clippy::disallowed_methods, reason = "this file reads the clocks")]
pub(crate) fn timer_now() -> tokio::time::Instant {
    tokio::time::Instant::now()
}
