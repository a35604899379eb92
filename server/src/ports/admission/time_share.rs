//! The time for which the connections of one source address may keep the thread before all others have had a turn.
//!
//! Counting calls is enough where each takes microseconds. A request of the Kubernetes API can take a thousand times as
//! long as another, so on that port turns are timed as well. A source that has used more than its slice waits for as
//! many rounds as it owes. Rounds take no time while nobody else has work, so this slows nobody down who is alone.
//! For that, only a few connections of a source count the rounds, and its others sleep in arrival order.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::sync::Semaphore;

use crate::base::clock::Clock;

/// The time of one source address in a round, in nanoseconds.
const SLICE: u64 = Duration::from_millis(4).as_nanos() as u64;
/// The longest time that one step counts for, in nanoseconds. A longer one means that the process was stopped.
const MAX_STEP: u64 = 64 * SLICE;
/// The number of connections of a source that are awake while it waits. Their usual turns fill about one slice.
const MAX_AWAKE: usize = 32;

/// The time of one source address. Only the thread that serves its connections uses it.
#[derive(Debug)]
pub(super) struct SourceTime {
    /// The nanoseconds that it has used, and for which it has not waited yet.
    used: AtomicU64,
    /// The number of its connections that wait for the next round.
    waiting: AtomicU64,
    awake: Semaphore,
}

impl Default for SourceTime {
    fn default() -> Self {
        Self { used: AtomicU64::new(0), waiting: AtomicU64::new(0), awake: Semaphore::new(MAX_AWAKE) }
    }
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

    /// Tells whether a connection has to wait before its turn, which it also does behind those that sleep.
    pub(super) fn must_wait(&self) -> bool {
        self.is_used_up() || self.source.awake.available_permits() == 0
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
        let SourceTime { used, waiting, awake } = &*self.source;
        let _place = awake.acquire().await;
        waiting.fetch_add(1, Ordering::Relaxed);
        let _waiting = Waiting(waiting);
        while self.is_used_up() {
            tokio::task::yield_now().await;
            let earned = SLICE.div_ceil(waiting.load(Ordering::Relaxed));
            used.fetch_sub(earned.min(used.load(Ordering::Relaxed)), Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tokio::task::JoinSet;

    use super::*;
    use crate::ports::admission::tests::ManualClock;

    #[tokio::test]
    async fn crowd_of_one_source_waits_at_little_cost_and_in_arrival_order() {
        const CROWD: u64 = 2_000;
        let (source, polls) = (Arc::<SourceTime>::default(), Arc::new(AtomicU64::new(0)));
        source.used.store(MAX_STEP, Ordering::Relaxed);
        let turns = JoinSet::from_iter((0..CROWD).map(|number| {
            let (time, polls) =
                (TimeShare { source: source.clone(), clock: Arc::new(ManualClock::default()) }, polls.clone());
            async move {
                let mut regained = time.regained().boxed();
                std::future::poll_fn(|cx| {
                    polls.fetch_add(1, Ordering::Relaxed);
                    regained.poll_unpin(cx)
                })
                .await;
                time.source.used.fetch_add(SLICE / 16, Ordering::Relaxed);
                number
            }
        }));
        let order = turns.join_all().await;
        assert!(polls.load(Ordering::Relaxed) < 10 * CROWD, "{polls:?} polls");
        let overtaken = (0..).zip(order).map(|(place, number): (u64, u64)| place.saturating_sub(number)).max();
        assert!(overtaken < Some(CROWD / 4), "one was overtaken by {overtaken:?} others");
    }
}
