//! The way in which all parts of a replica read the raft leadership.
//!
//! tokio's watch channel lends its value under a read lock, and a waiting writer blocks new readers. So a thread that
//! reads again while it still has the first guard, perhaps as a temporary, deadlocks with Raft's thread. This wrapper
//! hands out snapshots, and no guard ever leaves it.

use std::sync::Arc;

use futures::Stream;
use tokio::sync::watch::{self, error::RecvError};
use tokio_stream::wrappers::WatchStream;

use super::RaftLeadership;

/// A receiver of the raft leadership and its changes. Waiting fails once Raft has stopped.
#[derive(Clone, Debug)]
pub(crate) struct LeadershipWatch(watch::Receiver<Arc<RaftLeadership>>);

impl LeadershipWatch {
    /// Creates the channel, with a leadership of which nothing is known.
    pub(crate) fn channel() -> (watch::Sender<Arc<RaftLeadership>>, Self) {
        let (sender, receiver) = watch::channel(Arc::default());
        (sender, Self(receiver))
    }

    pub(crate) fn current(&self) -> Arc<RaftLeadership> {
        Arc::clone(&self.0.borrow())
    }

    /// Returns the current leadership, and makes [`Self::changed`] wait for a later one.
    pub(crate) fn mark_seen(&mut self) -> Arc<RaftLeadership> {
        Arc::clone(&self.0.borrow_and_update())
    }

    pub(crate) async fn changed(&mut self) -> Result<(), RecvError> {
        self.0.changed().await
    }

    /// Waits for a leadership that fulfils the condition, which runs under the lock and must not take any.
    pub(crate) async fn wait_for(
        &mut self,
        mut condition: impl FnMut(&RaftLeadership) -> bool,
    ) -> Result<Arc<RaftLeadership>, RecvError> {
        self.0.wait_for(|known| condition(known)).await.map(|known| Arc::clone(&known))
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.0.has_changed().is_err()
    }

    /// Returns the current leadership and the later ones.
    pub(crate) fn into_stream(self) -> impl Stream<Item = Arc<RaftLeadership>> {
        WatchStream::new(self.0)
    }
}
