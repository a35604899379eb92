//! The time for which the connections of one source address may keep the thread before all others have had a turn.
//!
//! Counting calls is enough where each takes microseconds. A request of the Kubernetes API can take a thousand times as
//! long as another, so on that port turns are timed as well. A source that has used more than its slice waits for as
//! many rounds as it owes. Rounds take no time while nobody else has work, so this slows nobody down who is alone.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use crate::base::clock::Clock;

/// The time of one source address in a round, in nanoseconds.
const SLICE: u64 = Duration::from_millis(4).as_nanos() as u64;
/// The longest time that one step counts for, in nanoseconds. A longer one means that the process was stopped.
const MAX_STEP: u64 = 64 * SLICE;

/// The time of one source address. Only the thread that serves its connections uses it.
#[derive(Debug, Default)]
pub(super) struct SourceTime {
    /// The nanoseconds that it has used, and for which it has not waited yet.
    used: AtomicU64,
    /// The number of its connections that wait for the next round.
    waiting: AtomicU64,
}

/// The part of one connection in the time of its source address.
#[derive(Debug)]
pub(super) struct TimeShare {
    pub(super) source: Arc<SourceTime>,
    pub(super) clock: Arc<dyn Clock>,
}

impl TimeShare {
    /// Tells whether the source has to wait.
    pub(super) fn is_used_up(&self) -> bool {
        self.source.used.load(Ordering::Relaxed) >= SLICE
    }

    /// Does one step of work, and counts its time.
    pub(super) fn spend<T>(&self, step: impl FnOnce() -> T) -> T {
        let begun = self.clock.readings();
        let done = step();
        self.source.used.fetch_add(self.clock.readings().elapsed_min(begun).min(MAX_STEP), Ordering::Relaxed);
        done
    }

    /// Lets other tasks run until the source has time again. All connections that wait earn one slice a round together.
    pub(super) async fn regained(&self) {
        struct Waiting<'a>(&'a AtomicU64);
        impl Drop for Waiting<'_> {
            fn drop(&mut self) {
                self.0.fetch_sub(1, Ordering::Relaxed);
            }
        }
        let SourceTime { used, waiting } = &*self.source;
        waiting.fetch_add(1, Ordering::Relaxed);
        let _waiting = Waiting(waiting);
        while self.is_used_up() {
            tokio::task::yield_now().await;
            let earned = SLICE.div_ceil(waiting.load(Ordering::Relaxed));
            used.fetch_sub(earned.min(used.load(Ordering::Relaxed)), Ordering::Relaxed);
        }
    }
}
