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
    replica: Arc<dyn Replica>,
    /// The moment at which nothing is owed any more.
    free_at: Arc<Mutex<Duration>>,
}

/// The permission to do one piece of work.
pub(crate) struct Turn {
    free_at: OwnedMutexGuard<Duration>,
}

impl Pace {
    pub(crate) fn new(replica: &Arc<dyn Replica>) -> Self {
        Self { replica: Arc::clone(replica), free_at: Arc::default() }
    }

    /// Waits for a turn. Callers get theirs in the order in which they came.
    pub(crate) async fn turn(&self) -> Turn {
        let mut free_at = Arc::clone(&self.free_at).lock_owned().await;
        let now = self.replica.elapsed();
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
