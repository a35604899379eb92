//! Limits the work of all consoles together, so that no number of them slows renewals down.

use std::{sync::Arc, time::Duration};

use tokio::sync::{Mutex, OwnedMutexGuard};

use crate::Replica;

/// The time that may be owed without anybody waiting for it.
const BURST: Duration = Duration::from_millis(100);
/// The longest time that one piece of work counts for. A longer one means that the machine was busy with other things.
const MAX_CHARGE: Duration = Duration::from_millis(500);
/// The time that a byte counts for, which makes 16 MB a second.
const TIME_PER_BYTE: Duration = Duration::from_nanos(62);

/// A queue in which work waits until the time that earlier work has counted for is over.
pub(crate) struct Pace {
    /// Returns the time since some fixed moment.
    clock: Box<dyn Fn() -> Duration + Send + Sync>,
    /// The moment at which nothing is owed any more.
    free_at: Arc<Mutex<Duration>>,
}

/// The permission to do one piece of work.
pub(crate) struct Turn {
    free_at: OwnedMutexGuard<Duration>,
}

impl Pace {
    pub(crate) fn new(replica: &Arc<dyn Replica>) -> Self {
        let replica = Arc::clone(replica);
        Self { clock: Box::new(move || replica.elapsed()), free_at: Arc::default() }
    }

    /// Waits for a turn. Callers get theirs in the order in which they came.
    pub(crate) async fn turn(&self) -> Turn {
        let mut free_at = Arc::clone(&self.free_at).lock_owned().await;
        let now = (self.clock)();
        *free_at = now.max(*free_at);
        if let Some(wait) = free_at.checked_sub(now + BURST) {
            tokio::time::sleep(wait).await;
        }
        Turn { free_at }
    }

    /// Waits until so many bytes may be sent.
    pub(crate) async fn send(&self, bytes: usize) {
        self.turn().await.charge(TIME_PER_BYTE * u32::try_from(bytes).unwrap_or(u32::MAX));
    }
}

impl Turn {
    /// Ends the turn, and counts its work for this time.
    pub(crate) fn charge(mut self, time: Duration) {
        *self.free_at += time.min(MAX_CHARGE);
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;

    use super::*;

    #[expect(clippy::disallowed_methods, reason = "these tests read tokio's paused clock")]
    fn pace() -> Pace {
        let begun = tokio::time::Instant::now();
        Pace { clock: Box::new(move || begun.elapsed()), free_at: Arc::default() }
    }

    #[tokio::test(start_paused = true)]
    async fn all_senders_share_16_megabytes_a_second_and_save_nothing_while_idle() {
        let pace = pace();
        tokio::time::sleep(Duration::from_secs(60)).await;
        join_all((0..165).map(|_| pace.send(1_000_000))).await;
        assert_eq!((pace.clock)().as_secs(), 70);
    }

    #[tokio::test(start_paused = true)]
    async fn one_slow_rendering_delays_the_next_by_less_than_half_a_second() {
        let pace = pace();
        pace.turn().await.charge(Duration::from_secs(60));
        pace.turn().await;
        assert_eq!((pace.clock)().as_millis() / 10, 40);
    }
}
