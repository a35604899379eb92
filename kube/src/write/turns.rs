//! Lets the writes of one lease that name no version take turns, so that all of them succeed.
//!
//! Such a write is computed from the lease as this replica has it, and anew if another one came first. Writes at the same
//! replica therefore wait for each other. A replica that has written also knows the result before all others, and would
//! win every time, so it sometimes leaves a gap for them.

use std::{
    collections::HashMap,
    pin::Pin,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use tenure_lease::LeaseKey;
use tokio::{
    sync::OwnedMutexGuard,
    time::{Sleep, sleep},
};

use crate::{Failure, errors};

/// The greatest number of writes that wait for one lease at one replica.
const MAX_WAITING: usize = 256;
/// The number of leases from which on those without a write under way are forgotten.
const MANY_LEASES: usize = 1_024;
/// The number of writes of which one is followed by a gap.
const WRITES_PER_GAP: u64 = 4;
/// The limits of a gap. A follower hears of a commit after a millisecond, and then needs less time than a write takes.
const MIN_GAP: Duration = Duration::from_millis(2);
const MAX_GAP: Duration = Duration::from_millis(500);

/// The gap that the last write of a lease has left, if any.
type Gap = Option<Pin<Box<Sleep>>>;

/// The turns of all leases that were written recently.
#[derive(Debug, Default)]
pub(crate) struct Turns(Mutex<Queues>);

#[derive(Debug, Default)]
struct Queues {
    by_lease: HashMap<LeaseKey, Arc<tokio::sync::Mutex<Gap>>>,
    /// The number of leases at which the next cleanup is due.
    cleanup_at: usize,
}

/// The turn of one write. Dropping it lets the next one begin.
pub(super) struct Turn(OwnedMutexGuard<Gap>);

impl Turns {
    /// Waits for the turn of a write.
    ///
    /// # Errors
    /// Returns 429 if too many wait already.
    pub(super) async fn take(&self, key: &LeaseKey) -> Result<Turn, Failure> {
        let queue = self.queue(key);
        if Arc::strong_count(&queue) > MAX_WAITING + 2 {
            return Err(errors::contended(&key.name));
        }
        let mut turn = queue.lock_owned().await;
        if let Some(gap) = turn.take() {
            gap.await;
        }
        Ok(Turn(turn))
    }

    fn queue(&self, key: &LeaseKey) -> Arc<tokio::sync::Mutex<Gap>> {
        let mut queues = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if queues.by_lease.len() >= queues.cleanup_at.max(MANY_LEASES) {
            queues.by_lease.retain(|_, queue| Arc::strong_count(queue) > 1);
            queues.cleanup_at = 2 * queues.by_lease.len();
        }
        Arc::clone(queues.by_lease.entry(key.clone()).or_default())
    }
}

impl Turn {
    /// Ends the turn of a write whose last attempt took this long.
    pub(super) fn end(mut self, took: Duration, random: u64) {
        if random.is_multiple_of(WRITES_PER_GAP) {
            *self.0 = Some(Box::pin(sleep((MIN_GAP + 2 * took).min(MAX_GAP))));
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::poll;

    use super::*;

    #[tokio::test]
    async fn writes_of_one_lease_wait_in_a_bounded_queue_and_others_do_not() {
        let (turns, key) = (Turns::default(), LeaseKey::trusted("default", "job"));
        let first = turns.take(&key).await.expect("nobody waits");
        let mut waiting: Vec<_> = (0..MAX_WAITING).map(|_| Box::pin(turns.take(&key))).collect();
        for write in &mut waiting {
            assert!(tokio::task::unconstrained(async { poll!(write.as_mut()).is_pending() }).await);
        }
        assert_eq!(turns.take(&key).await.err().map(|refused| refused.code), Some(429));
        for n in 0..5 * MANY_LEASES {
            assert!(turns.take(&LeaseKey::trusted("default", format!("other-{n}"))).await.is_ok());
        }
        assert!(turns.0.lock().expect("not poisoned").by_lease.len() <= MANY_LEASES);
        drop(first);
        for write in waiting {
            assert!(write.await.is_ok());
        }
    }
}
