//! What an elected leader holds: a [`Leadership`] that it manages itself, or a [`Term`] that the SDK manages.

use std::sync::{Arc, Weak};

use crate::{
    base::error::Error,
    held::{cancellation::Cancellation, hold::LostReason, lease::Lease},
    recipes::election_status::RunningWork,
};

/// This process's leadership. The SDK renews it in the background until you resign, lose or drop it.
///
/// Dropping it only stops the renewals, so the other candidates must wait for the lease to expire.
/// [`Leadership::resign`] hands over immediately. If you drop it after a loss, the SDK releases the lease once its
/// deadline has passed.
#[derive(Debug)]
#[must_use = "dropping a leadership ends it"]
pub struct Leadership {
    pub(super) lease: Lease,
    pub(super) running: Arc<RunningWork>,
}

impl Leadership {
    /// Returns the fencing token, which is larger than those of all earlier leaders.
    #[must_use]
    pub fn token(&self) -> u64 {
        self.lease.token()
    }

    /// Returns whether this process is the leader, based on the current clock reading. It becomes false as soon as no
    /// renewal has succeeded within the renew deadline. Once false, it stays false.
    ///
    /// After a revocation, forced deletion or reclaim, it stays true until the next renewal reports the loss, although
    /// another candidate may already be the leader. Only the [fencing token](Self::token) protects your resources then.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.lease.is_held()
    }

    /// Waits until this process is no longer the leader, and returns the reason. It returns when
    /// [`Leadership::cancellation`] fires. You can drop the future at any time.
    pub async fn lost(&self) -> LostReason {
        self.lease.lost().await
    }

    /// Waits until this process learns that it has been asked to step down. Finish your work, and then resign. The
    /// process remains the leader in the meantime, as [`Lease::yield_requested`] describes.
    pub async fn yield_requested(&self) {
        self.lease.yield_requested().await;
    }

    /// Returns a signal that fires when the leadership ends.
    ///
    /// If renewals fail, it fires before the lease expires. After a revocation, forced deletion or reclaim, another
    /// candidate may already be the leader by the time it fires. Only the [fencing token](Self::token) protects your
    /// resources then.
    #[must_use]
    pub fn cancellation(&self) -> Cancellation {
        self.lease.cancellation()
    }

    /// Returns the lease of the election.
    pub fn lease(&self) -> &Lease {
        &self.lease
    }

    /// Replaces the leader's data (up to 4 KiB), which observers see with the same token. The leadership continues even
    /// if the call fails. A later campaign starts with the [initial data](crate::ElectionBuilder::data) again.
    ///
    /// # Errors
    /// The same errors as [`Lease::set_data`].
    pub async fn proclaim(&self, data: &[u8]) -> Result<(), Error> {
        self.lease.set_data(data).await
    }

    /// Atomically hands leadership over to the first candidate in the queue. Stop your work first. The call is safe to
    /// retry after an error.
    ///
    /// # Errors
    /// The same errors as [`Lease::release`]. The lease then expires.
    pub async fn resign(&self) -> Result<(), Error> {
        self.lease.release().await
    }

    /// Hands leadership over to the candidate with this name. If that candidate is not waiting, the first candidate in
    /// the queue becomes the leader.
    ///
    /// # Errors
    /// The same errors as [`Lease::release_to`].
    pub async fn resign_to(&self, successor: impl Into<String>) -> Result<(), Error> {
        self.lease.release_to(successor).await
    }
}

/// One term of leadership, which [`LeaderElection::run_until`](crate::LeaderElection::run_until) passes to your work.
///
/// Pass a clone to each of the work's threads and tasks. A clone does not keep the term alive.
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

    /// Returns whether the work must stop because of a loss, a yield request, a failed health check or a shutdown. It
    /// reads the clock.
    #[must_use]
    pub fn is_cancelled(&self) -> bool {
        self.stop.is_cancelled()
    }

    /// Waits until the work must stop. You can drop the future at any time.
    pub async fn cancelled(&self) {
        self.stop.cancelled().await;
    }

    /// Returns whether this process is still the leader. It reads the clock, and has the same limits as
    /// [`Leadership::is_leader`]. During a shutdown or a yield, it stays true until the work returns, so the work can
    /// check it before a final write.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.lease.is_held()
    }

    /// Runs a blocking step, like [`tokio::task::spawn_blocking`]. Such a step cannot be aborted, so the
    /// [health check](crate::LeaderElection::check_health) fails if it outlives the lease. Await it before the work
    /// returns. Otherwise, the lease is left to expire.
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

    /// Replaces the leader's data, like [`Leadership::proclaim`].
    ///
    /// # Errors
    /// The same errors as [`Lease::set_data`].
    pub async fn proclaim(&self, data: &[u8]) -> Result<(), Error> {
        self.lease.set_data(data).await
    }
}
