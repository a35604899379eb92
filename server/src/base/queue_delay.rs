//! Measures how long a task waits for the thread that serves clients.
//!
//! A replica that lacks CPU has no queue of its own to look at: requests wait in their sockets until the runtime gets to
//! their connections. So a probe goes to the back of the runtime's queue, and times its way to the front. A pause of the
//! process almost never counts, because an idle probe sleeps.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    task::yield_now,
    time::{Instant, sleep},
};

use super::clock::timer_now;

/// The delay from which a replica is overloaded. A CPU quota stops a process for up to 100 ms even if it keeps up.
pub(crate) const HIGH: Duration = Duration::from_millis(250);
/// The delay from which holders are told, if it is also a thirtieth of their duration. A response takes about three such
/// delays, and they must hear of it before they hedge.
const REPORTED: Duration = Duration::from_millis(150);
/// The delay below which the probe sleeps for [`HIGH`] before it goes again.
const LOW: Duration = Duration::from_millis(50);
/// The time for which the longest delay is remembered. Holders that were delayed together come back together.
const PEAK_TIME: Duration = Duration::from_secs(5);
/// The time for which holders are told of a delay. They renew less often then, which ends the delay but not its cause.
const REPORT_TIME: Duration = Duration::from_secs(10);

/// The delay of one runtime. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct QueueDelay(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    probes: Mutex<Probes>,
    /// The delays that this replica has had in common with others within [`REPORT_TIME`].
    common: Mutex<Vec<(Instant, Duration)>>,
    /// The longest of those, in milliseconds.
    common_ms: AtomicU64,
}

#[derive(Debug, Default)]
struct Probes {
    waiting_since: Option<Instant>,
    last: Duration,
    /// The longest recent delay, and the time at which it ended.
    peak: Option<(Duration, Instant)>,
}

impl Probes {
    fn current(&self, now: Instant) -> Duration {
        self.last.max(self.waiting_since.map_or_default(|since| now - since))
    }

    fn recent(&self, now: Instant) -> Duration {
        self.current(now).max(self.peak.filter(|(_, at)| now - *at < PEAK_TIME).map_or_default(|(delay, _)| delay))
    }

    fn finish(&mut self, now: Instant) -> Duration {
        self.last = self.waiting_since.take().map_or_default(|since| now - since);
        if self.last >= self.recent(now) {
            self.peak = Some((self.last, now));
        }
        self.last
    }
}

impl QueueDelay {
    /// Probes the runtime on which it runs. Never returns.
    pub(crate) async fn run(self) {
        loop {
            self.0.probes.lock().waiting_since = Some(timer_now());
            yield_now().await;
            let last = self.0.probes.lock().finish(timer_now());
            if last < LOW {
                sleep(HIGH).await;
            }
        }
    }

    /// Returns the time for which a task that runs now has waited.
    pub(crate) fn current(&self) -> Duration {
        self.0.probes.lock().current(timer_now())
    }

    /// Returns the longest delay of the last seconds.
    pub(crate) fn recent(&self) -> Duration {
        self.0.probes.lock().recent(timer_now())
    }

    /// Notes the recent delays of the other replicas that respond.
    pub(crate) fn compare_with(&self, others: Vec<Duration>) {
        let (now, mut common) = (timer_now(), self.0.common.lock());
        common.retain(|(at, _)| now - *at < REPORT_TIME);
        common.push((now, common_delay(self.recent(), others)));
        let longest = common.iter().map(|(_, delay)| *delay).max().unwrap_or_default();
        self.0.common_ms.store(u64::try_from(longest.as_millis()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Tells whether the holder of a lease of this duration should send fewer renewals.
    pub(crate) fn is_overloaded_for(&self, duration: Duration) -> bool {
        self.common() >= REPORTED.max(duration / 30)
    }

    /// Returns the delay by which holders are told of an overload.
    pub(crate) fn common(&self) -> Duration {
        Duration::from_millis(self.0.common_ms.load(Ordering::Relaxed))
    }

    /// Returns a delay that stays as it is.
    #[cfg(test)]
    pub(crate) fn fixed(last: Duration) -> Self {
        let probes = Mutex::new(Probes { last, ..Probes::default() });
        Self(Arc::new(Shared { probes, ..Shared::default() }))
    }
}

/// Returns the delay that a replica and at least half of the others have. If only one replica is overloaded, hedges are
/// what moves its clients away.
fn common_delay(own: Duration, mut others: Vec<Duration>) -> Duration {
    others.sort_unstable();
    others.get(others.len() / 2).map_or(own, |other| own.min(*other))
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn pause_of_an_idle_replica_is_no_delay() {
        let delay = QueueDelay::default();
        tokio::spawn(delay.clone().run());
        sleep(SECOND / 10).await;
        advance(60 * SECOND).await;
        sleep(SECOND).await;
        assert_eq!(delay.recent(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn long_round_shows_before_it_ends_and_for_a_while_afterwards() {
        let start = timer_now();
        let mut probes = Probes { waiting_since: Some(start), ..Probes::default() };
        assert_eq!(probes.current(start + SECOND), SECOND);
        assert_eq!(probes.finish(start + 2 * SECOND), 2 * SECOND);
        probes.waiting_since = Some(start + 2 * SECOND);
        probes.finish(start + 2 * SECOND);
        assert_eq!([3, 7].map(|at| probes.recent(start + at * SECOND)), [2 * SECOND, Duration::ZERO]);
        assert_eq!(probes.current(start + 3 * SECOND), Duration::ZERO);
    }

    #[tokio::test]
    async fn overload_is_reported_only_if_hedges_cannot_help_and_the_delay_matters_to_the_lease() {
        let reports = |own_ms, others_ms: &[u64], duration_s| {
            let delay = QueueDelay::fixed(Duration::from_millis(own_ms));
            delay.compare_with(others_ms.iter().copied().map(Duration::from_millis).collect());
            delay.is_overloaded_for(duration_s * SECOND)
        };
        assert!(reports(500, &[], 15) && reports(500, &[0, 500], 15) && reports(150, &[150, 150], 1));
        assert!(!reports(9_000, &[0, 0], 15) && !reports(0, &[9_000, 9_000], 15));
        assert!(!reports(499, &[], 15) && !reports(149, &[], 1) && !reports(9_000, &[0, 0, 0, 9_000], 15));
    }

    #[tokio::test(start_paused = true)]
    async fn overload_is_reported_for_a_while_after_the_delay_has_ended() {
        let delay = QueueDelay::fixed(SECOND);
        delay.compare_with(vec![SECOND]);
        for is_reported in [true, false] {
            advance(6 * SECOND).await;
            delay.compare_with(vec![Duration::ZERO]);
            assert_eq!(delay.is_overloaded_for(15 * SECOND), is_reported);
        }
    }
}
