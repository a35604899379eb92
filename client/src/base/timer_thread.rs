//! Timers that fire even while the application blocks its tokio runtime. One thread serves the whole process.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use crate::base::clock::{Clock as _, SystemClock};

/// Returns the time until its next call, or `None` to stop. It must not block.
type Callback = dyn Fn() -> Option<Duration> + Send + Sync;

static TIMERS: Mutex<Timers> = Mutex::new(Timers {
    by_id: BTreeMap::new(),
    queue: BTreeSet::new(),
    last_id: 0,
    wakes_at: u64::MAX,
    thread_pid: None,
});
static WAKE_EARLIER: Condvar = Condvar::new();

/// All timers of the process. Times are those of [`time_after`].
struct Timers {
    by_id: BTreeMap<u64, (u64, Arc<Callback>)>,
    /// Pairs of a due time and an id.
    queue: BTreeSet<(u64, u64)>,
    last_id: u64,
    /// The end of the thread's sleep. A timer that is due later need not wake it.
    wakes_at: u64,
    /// The process that has started the thread.
    thread_pid: Option<u32>,
}

impl Timers {
    fn lock() -> MutexGuard<'static, Self> {
        TIMERS.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn insert(&mut self, id: u64, due: u64, callback: Arc<Callback>) {
        self.by_id.insert(id, (due, callback));
        self.queue.insert((due, id));
    }

    fn remove(&mut self, id: u64) -> Option<Arc<Callback>> {
        let (due, callback) = self.by_id.remove(&id)?;
        self.queue.remove(&(due, id));
        Some(callback)
    }
}

/// A repeating timer. Dropping it cancels it.
#[derive(Debug)]
pub(crate) struct Timer(u64);

impl Timer {
    /// Calls `callback` after `delay`, and again after each delay that it returns. A long delay may end a little early.
    pub(crate) fn start(delay: Duration, callback: impl Fn() -> Option<Duration> + Send + Sync + 'static) -> Self {
        let due = due_time(delay);
        let mut timers = Timers::lock();
        timers.last_id += 1;
        let id = timers.last_id;
        timers.insert(id, due, Arc::new(callback));
        if timers.thread_pid.is_none() {
            timers.thread_pid = start_thread().then(std::process::id);
        } else if due < timers.wakes_at {
            timers.wakes_at = due;
            WAKE_EARLIER.notify_one();
        }
        Self(id)
    }

    /// Tells whether the thread runs. It may have failed to start, and a forked process does not inherit it.
    pub(crate) fn has_thread() -> bool {
        Timers::lock().thread_pid == Some(std::process::id())
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        // The callback is dropped after the lock is released.
        let _callback = Timers::lock().remove(self.0);
    }
}

/// Returns the time after a delay from now, in nanoseconds since boot.
fn time_after(delay: Duration) -> u64 {
    SystemClock.readings().plus(delay).boottime_ns
}

/// Returns when a timer fires. Distant times are rounded down to a grid, so that many leases share one wake-up.
fn due_time(delay: Duration) -> u64 {
    const GRID_NS: u64 = 200_000_000;
    let exact = time_after(delay);
    if delay < Duration::from_secs(1) { exact } else { exact - exact % GRID_NS }
}

fn start_thread() -> bool {
    let started = std::thread::Builder::new().name("tenure-timer".into()).spawn(run);
    if let Err(error) = &started {
        tracing::warn!(
            target: "tenure_client::timer_thread",
            %error,
            "cannot start the timer thread, so blocking work can delay renewals; the next lease tries again"
        );
    }
    started.is_ok()
}

fn run() {
    loop {
        let (id, callback) = wait_for_due_timer();
        let delay = callback();
        let mut timers = Timers::lock();
        // The timer may have been dropped during the call.
        if let Some((callback, delay)) = timers.remove(id).zip(delay) {
            timers.insert(id, due_time(delay), callback);
        }
    }
}

fn wait_for_due_timer() -> (u64, Arc<Callback>) {
    let mut timers = Timers::lock();
    loop {
        let now = time_after(Duration::ZERO);
        timers.wakes_at = match timers.queue.first() {
            Some(&(due, id)) if due <= now => return (id, Arc::clone(&timers.by_id[&id].1)),
            Some(&(due, _)) => due,
            // Keeping the time of a cancelled timer spares a wake-up for each of many short leases.
            None if timers.wakes_at > now => timers.wakes_at,
            None => u64::MAX,
        };
        let sleep = Duration::from_nanos(timers.wakes_at - now);
        timers = WAKE_EARLIER.wait_timeout(timers, sleep).unwrap_or_else(PoisonError::into_inner).0;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{self, RecvTimeoutError};

    use super::*;

    const PATIENCE: Duration = Duration::from_secs(30);

    #[test]
    fn earlier_timer_repeats_while_a_later_one_waits() {
        let (sender, calls) = mpsc::channel();
        let timer = |name: &'static str, delay| {
            let sender = sender.clone();
            Timer::start(delay, move || sender.send(name).ok().map(|()| delay))
        };
        let _late = timer("late", Duration::MAX);
        std::thread::sleep(Duration::from_millis(20));
        let _early = timer("early", Duration::from_millis(1));
        assert_eq!([(); 3].map(|()| calls.recv_timeout(PATIENCE)), [Ok("early"); 3]);
    }

    #[test]
    fn dropped_timer_frees_its_callback() {
        let (sender, calls) = mpsc::channel();
        drop(Timer::start(Duration::MAX, move || sender.send(()).ok().and(None)));
        assert_eq!(calls.recv_timeout(PATIENCE), Err(RecvTimeoutError::Disconnected));
    }
}
