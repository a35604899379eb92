//! Protects a lease from a stalled runtime (docs/decisions/elections.md).
//!
//! One worker of a tokio runtime waits for timers and sockets. If it goes on to run a task that blocks, no idle worker
//! takes over, and all timers stop. So the timer thread checks each lease: it wakes the runtime if renewals have
//! stopped, and fires the loss signals on time.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use crate::{
    base::timer_thread::Timer,
    held::{hold::Hold, keepalive::Keepalive},
};

/// The shortest interval between checks, except before the last one.
const MIN_INTERVAL: Duration = Duration::from_millis(50);

/// Checks a lease until it ends or the timer is dropped.
pub(crate) fn monitor(hold: Arc<Hold>, keepalive: Arc<Keepalive>) -> Timer {
    let last_deadline = AtomicU64::new(hold.deadline().boottime_ns);
    Timer::start(next_check(hold.until_give_up()), move || {
        let is_held = hold.lost().is_none();
        let deadline = hold.deadline().boottime_ns;
        if is_held && last_deadline.swap(deadline, Ordering::Relaxed) == deadline {
            keepalive.wake_runtimes();
        }
        is_held.then(|| next_check(hold.until_give_up()))
    })
}

/// Returns the time until the next check. A lease that is renewed gets about one check for each renewal. Otherwise the
/// checks get closer, and the last one is at the moment of the loss.
fn next_check(until_loss: Duration) -> Duration {
    (until_loss * 2 / 5).max(MIN_INTERVAL).min(until_loss)
}
