//! Sleeps that follow the holder's clock.
//!
//! tokio's timers stop during a suspend, and NTP can slow them by 8.3 %, so something must read the holder's clock
//! often. For the default clock, the timer thread does that once for all clients of the process, and wakes the sleepers
//! only if tokio's timers have fallen behind. With any other clock, each sleep is short.

use std::{
    sync::{Arc, Mutex, PoisonError, Weak},
    time::Duration,
};

use tokio::sync::watch;

use crate::base::{
    clock::{HolderClock, timer_time},
    timer_thread::Timer,
};

/// The longest time between two readings of the clock. docs/reference/guarantees.md derives an error bound from it.
const READ_INTERVAL: Duration = Duration::from_millis(250);
/// How far tokio's timers may fall behind before the sleepers are woken.
const TOLERATED_LAG_NS: i128 = 2_000_000;

/// The monitor of the system clock, while a sleeper needs it.
static SYSTEM_MONITOR: Mutex<Weak<LagMonitor>> = Mutex::new(Weak::new());

/// The sleeps of one task.
pub(crate) struct Sleeper(Option<Subscription>);

struct Subscription {
    lags: watch::Receiver<()>,
    _monitor: Arc<LagMonitor>,
}

impl Sleeper {
    pub(crate) fn new(clock: &Arc<HolderClock>) -> Self {
        if !Arc::ptr_eq(clock, HolderClock::system()) {
            return Self(None);
        }
        let mut shared = SYSTEM_MONITOR.lock().unwrap_or_else(PoisonError::into_inner);
        let monitor = shared.upgrade().unwrap_or_else(|| LagMonitor::start(Arc::clone(clock)));
        *shared = Arc::downgrade(&monitor);
        Self::woken_by(monitor)
    }

    fn woken_by(monitor: Arc<LagMonitor>) -> Self {
        Self(Timer::has_thread().then(|| Subscription { lags: monitor.lags.subscribe(), _monitor: monitor }))
    }

    /// Sleeps for up to `duration`. It may return early, so the caller must read the clock afterwards.
    pub(crate) async fn sleep(&mut self, duration: Duration) {
        match &mut self.0 {
            Some(Subscription { lags, .. }) => {
                let _ = tokio::time::timeout(duration, lags.changed()).await;
            }
            None => tokio::time::sleep(duration.min(READ_INTERVAL)).await,
        }
    }
}

/// Compares a clock with tokio's timers, until it is dropped.
struct LagMonitor {
    lags: watch::Sender<()>,
    _timer: Timer,
}

impl LagMonitor {
    fn start(clock: Arc<HolderClock>) -> Arc<Self> {
        let lags = watch::Sender::new(());
        let sender = lags.clone();
        let baseline = Mutex::new(Lead::of(&clock).most);
        let timer = Timer::start(READ_INTERVAL, move || {
            if Lead::of(&clock).has_grown_from(&mut baseline.lock().unwrap_or_else(PoisonError::into_inner)) {
                sender.send_replace(());
            }
            Some(READ_INTERVAL)
        });
        Arc::new(Self { lags, _timer: timer })
    }
}

/// Bounds on the lead of the holder's clock over tokio's, in nanoseconds. They differ if the thread was paused between
/// the readings, which must not wake every sleeper of a machine that is busy already.
#[derive(Clone, Copy)]
struct Lead {
    least: i128,
    most: i128,
}

impl Lead {
    fn of(clock: &HolderClock) -> Self {
        let before = timer_time().as_nanos().cast_signed();
        let holder = i128::from(clock.readings().monotonic_raw_ns);
        let after = timer_time().as_nanos().cast_signed();
        Self { least: holder - after, most: holder - before }
    }

    /// Tells whether the sleepers must be woken, and updates `baseline`: the smallest lead since they last were.
    fn has_grown_from(self, baseline: &mut i128) -> bool {
        let has_grown = self.least - *baseline > TOLERATED_LAG_NS;
        if has_grown || self.most < *baseline {
            *baseline = self.most;
        }
        has_grown
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use tokio::time::timeout;

    use super::*;
    use crate::vectors::ManualClock;

    const HOUR: Duration = Duration::from_secs(3_600);
    const PATIENCE: Duration = Duration::from_secs(30);

    #[tokio::test]
    async fn long_sleep_is_interrupted_only_by_a_suspend() {
        let clock = Arc::new(ManualClock::default());
        let mut sleeper = Sleeper::woken_by(LagMonitor::start(HolderClock::shared(Arc::clone(&clock) as _)));
        let mut sleep = pin!(sleeper.sleep(HOUR));
        assert!(timeout(3 * READ_INTERVAL, &mut sleep).await.is_err());
        clock.advance(HOUR);
        assert!(timeout(PATIENCE, sleep).await.is_ok());
    }

    #[tokio::test]
    async fn custom_clock_is_polled() {
        let mut sleeper = Sleeper::new(&HolderClock::shared(Arc::new(ManualClock::default())));
        assert!(timeout(PATIENCE, sleeper.sleep(HOUR)).await.is_ok());
    }

    #[test]
    fn default_clients_share_one_monitor() {
        let [first, second] = [(); 2].map(|()| {
            let client = crate::Client::builder().endpoints(["a:1"]).build().unwrap();
            Sleeper::new(&client.transport().clock).0.unwrap()
        });
        assert!(first.lags.same_channel(&second.lags));
    }

    #[test]
    fn small_lags_add_up_and_a_paused_reading_is_no_lag() {
        let mut baseline = 0;
        let mut wakes = |least_ms: i128, most_ms: i128| {
            Lead { least: least_ms * 1_000_000, most: most_ms * 1_000_000 }.has_grown_from(&mut baseline)
        };
        assert!(!wakes(-500, 0) && !wakes(0, 500));
        assert_eq!([1, 2, 3, 4, 6].map(|ms| wakes(ms, ms)), [false, false, true, false, true]);
        assert!(!wakes(-100, -100) && wakes(-90, -90), "timers that were ahead do not hide a later lag");
    }
}
