//! Detects pauses of a replica: a stopped process, a suspended machine, or a thread that gets no CPU.
//!
//! Every timer is due at the end of a pause, although peers and clients have had no chance to be heard. Elections,
//! readiness and the timeout of renewals therefore ask here how much of a wait was a pause.
//!
//! A CPU quota stops a replica many times a second, each time too briefly for a pause. Elections also ask for this lag.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::clock::timer_now;

/// The longest gap between two ticks that counts as running time, whatever the election timeout is.
const MAX_GAP: Duration = Duration::from_millis(300);
/// The number of ticks in that time. With the default timing, there is one for each heartbeat.
const TICKS_PER_GAP: u32 = 6;
/// The time by which a timer may be late on a thread that has enough CPU.
const TIMER_TOLERANCE: Duration = Duration::from_millis(5);

/// Splits the time since the start into running time and pauses. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct PauseDetector(Arc<Mutex<Ticks>>);

#[derive(Debug)]
struct Ticks {
    max_gap: Duration,
    start: Instant,
    last: Instant,
    /// The total of the pauses before `last`.
    paused: Duration,
    /// The total of the lag before `last`.
    lag: Duration,
}

impl Ticks {
    /// The open gap counts too, because the caller may be the first task to run after a pause.
    fn paused_at(&self, now: Instant) -> Duration {
        self.paused + (now - self.last).saturating_sub(self.max_gap)
    }

    fn lag_at(&self, now: Instant) -> Duration {
        self.lag + (now - self.last).saturating_sub(self.max_gap / TICKS_PER_GAP + TIMER_TOLERANCE)
    }
}

impl Default for PauseDetector {
    fn default() -> Self {
        Self::new(MAX_GAP)
    }
}

impl PauseDetector {
    /// Makes a detector that misses no pause longer than `election_timeout`.
    pub(crate) fn new(election_timeout: Duration) -> Self {
        let now = timer_now();
        let max_gap = election_timeout.min(MAX_GAP);
        let ticks = Ticks { max_gap, start: now, last: now, paused: Duration::ZERO, lag: Duration::ZERO };
        Self(Arc::new(Mutex::new(ticks)))
    }

    /// Ticks on the thread to watch. Never returns.
    pub(crate) async fn run(self) {
        let interval = self.0.lock().max_gap / TICKS_PER_GAP;
        loop {
            self.tick(timer_now());
            sleep(interval).await;
        }
    }

    fn tick(&self, now: Instant) {
        let mut ticks = self.0.lock();
        ticks.paused = ticks.paused_at(now);
        ticks.lag = ticks.lag_at(now);
        ticks.last = now;
    }

    /// Returns the total length of all pauses until `now`, which must be the current time.
    pub(crate) fn paused(&self, now: Instant) -> Duration {
        self.0.lock().paused_at(now)
    }

    /// Returns the total time by which ticks were late until `now`, which must be the current time. It includes pauses.
    pub(crate) fn lag(&self, now: Instant) -> Duration {
        self.0.lock().lag_at(now)
    }

    /// Tells whether the watched thread is in a pause that has not ended.
    pub(crate) fn is_paused(&self, now: Instant) -> bool {
        let ticks = self.0.lock();
        now - ticks.last > ticks.max_gap
    }

    /// Returns the time since the start, without the pauses.
    pub(crate) fn running(&self, now: Instant) -> Duration {
        let ticks = self.0.lock();
        (now - ticks.start).saturating_sub(ticks.paused_at(now))
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    #[tokio::test(start_paused = true)]
    async fn idle_time_is_running_time_and_a_jump_of_the_clock_is_a_pause() {
        let detector = PauseDetector::default();
        tokio::spawn(detector.clone().run());
        sleep(MINUTE).await;
        assert_eq!(detector.paused(timer_now()), Duration::ZERO);
        assert_eq!(detector.running(timer_now()), MINUTE);
        advance(MINUTE).await;
        let paused = detector.paused(timer_now());
        assert!((MINUTE - MAX_GAP..MINUTE).contains(&paused), "{paused:?}");
        sleep(MINUTE).await;
        assert_eq!(detector.paused(timer_now()), paused);
        assert_eq!(detector.running(timer_now()), 3 * MINUTE - paused);
    }

    #[tokio::test(start_paused = true)]
    async fn throttled_thread_has_lag_but_no_pause() {
        let (detector, ms) = (PauseDetector::default(), Duration::from_millis);
        let mut now = timer_now();
        for (gap, lag) in [(50, 0), (55, 0), (100, 45), (300, 290)] {
            now += ms(gap);
            assert_eq!(detector.lag(now), ms(lag));
            detector.tick(now);
            assert_eq!((detector.lag(now), detector.paused(now)), (ms(lag), ms(0)));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn pause_shows_before_the_next_tick_and_a_starved_thread_still_gains_running_time() {
        let detector = PauseDetector::default();
        for ticks in 1..=3 {
            let now = timer_now() + ticks * MINUTE;
            assert_eq!(detector.running(now), ticks * MAX_GAP);
            detector.tick(now);
            assert_eq!(detector.running(now), ticks * MAX_GAP);
        }
    }
}
