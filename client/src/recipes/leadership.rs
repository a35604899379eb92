//! What an elected leader holds: a [`Leadership`] that it manages itself, or a [`Term`] that the SDK manages.

use std::sync::{Arc, Weak};

use crate::{
    base::error::Error,
    held::{cancellation::Cancellation, hold::LostReason, lease::Lease},
    recipes::election_status::RunningWork,
};

/// The leadership of this process. It is renewed in the background until it is resigned, lost or dropped.
///
/// Dropping it only stops the renewals: the others wait until the lease runs out. [`Leadership::resign`] hands over at
/// once. One that is dropped after a loss is released when its deadline has passed.
#[derive(Debug)]
#[must_use = "dropping a leadership ends it"]
pub struct Leadership {
    pub(super) lease: Lease,
    pub(super) running: Arc<RunningWork>,
}

impl Leadership {
    /// Returns the fencing token. It is larger than those of all elected leaders before.
    #[must_use]
    pub fn token(&self) -> u64 {
        self.lease.token()
    }

    /// Tells whether this process leads, by the clock as it is now. Once false, it stays false. It is false as soon as
    /// no renewal has succeeded for the renew deadline.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.lease.is_held()
    }

    /// Waits until this process does not lead any more, and returns the reason. The future may be dropped at any time.
    pub async fn lost(&self) -> LostReason {
        self.lease.lost().await
    }

    /// Waits until this process hears that it is asked to step down: finish the work, and resign. It leads meanwhile,
    /// as [`Lease::yield_requested`] describes.
    pub async fn yield_requested(&self) {
        self.lease.yield_requested().await;
    }

    /// Returns a signal that fires when the leadership ends. It fires before anybody else leads, except after a
    /// revocation, a forced deletion or a reclaim: only the fencing token protects against those.
    #[must_use]
    pub fn cancellation(&self) -> Cancellation {
        self.lease.cancellation()
    }

    /// Returns the lease of the election.
    pub fn lease(&self) -> &Lease {
        &self.lease
    }

    /// Publishes other data, at most 4 KiB, which observers see under the same token. The leadership goes on, also
    /// after a failure. A later campaign begins with the [initial data](crate::ElectionBuilder::data) again.
    ///
    /// # Errors
    /// The errors of [`Lease::set_data`].
    pub async fn proclaim(&self, data: &[u8]) -> Result<(), Error> {
        self.lease.set_data(data).await
    }

    /// Hands over to the first candidate in the queue, in one change. Stop the work before. The call may be repeated
    /// after an error.
    ///
    /// # Errors
    /// The errors of [`Lease::release`]; the lease then runs out by itself.
    pub async fn resign(&self) -> Result<(), Error> {
        self.lease.release().await
    }

    /// Hands over to the candidate of this name, or to the first in the queue if that one does not wait.
    ///
    /// # Errors
    /// The errors of [`Lease::release_to`].
    pub async fn resign_to(&self, successor: impl Into<String>) -> Result<(), Error> {
        self.lease.release_to(successor).await
    }
}

/// One term of leadership, as the work of [`LeaderElection::run_until`](crate::LeaderElection::run_until) sees it.
///
/// Give a clone to every thread and task of the work. A clone does not keep the term alive.
#[derive(Clone, Debug)]
pub struct Term {
    pub(super) lease: Arc<Lease>,
    pub(super) stop: Cancellation,
    pub(super) running: Weak<RunningWork>,
}

impl Term {
    /// Returns the fencing token, which is larger than those of all earlier terms. Send it with every write.
    #[must_use]
    pub fn token(&self) -> u64 {
        self.lease.token()
    }

    /// Tells whether the work must stop, because of a loss, a request to yield, a failed health check or a shutdown.
    /// It reads the clock.
    #[must_use]
    pub fn is_cancelled(&self) -> bool {
        self.stop.is_cancelled()
    }

    /// Waits until the work must stop. The future may be dropped at any time.
    pub async fn cancelled(&self) {
        self.stop.cancelled().await;
    }

    /// Tells whether this process still leads. It reads the clock. During a shutdown or a yield it stays true until the
    /// work returns, so the work can check it before a last write.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.lease.is_held()
    }

    /// Runs a blocking step as [`tokio::task::spawn_blocking`] does. Nothing can abort such a step, so the
    /// [health check](crate::LeaderElection::check_health) fails if it outlives the lease. Await it before the work
    /// returns, or else the lease is left to expire.
    pub fn spawn_blocking<T: Send + 'static>(
        &self,
        step: impl FnOnce() -> T + Send + 'static,
    ) -> tokio::task::JoinHandle<T> {
        let running = self.running.upgrade();
        tokio::task::spawn_blocking(move || {
            let _running = running;
            step()
        })
    }

    /// Publishes other data, as [`Leadership::proclaim`] does.
    ///
    /// # Errors
    /// The errors of [`Lease::set_data`].
    pub async fn proclaim(&self, data: &[u8]) -> Result<(), Error> {
        self.lease.set_data(data).await
    }
}
