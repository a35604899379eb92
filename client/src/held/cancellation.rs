//! The signal that tells work to stop.

use tokio_util::sync::CancellationToken;

/// A signal that tells work under a lease to stop.
///
/// It fires once, and stays so. Clones fire together; give one to everything that works under the lease.
#[derive(Clone, Debug)]
pub struct Cancellation(pub(crate) CancellationToken);

impl Cancellation {
    /// Makes a signal that fires with `token`, and that can fire before it.
    pub(crate) fn child_of(token: &CancellationToken) -> Self {
        Self(token.child_token())
    }

    pub(crate) fn fire(&self) {
        self.0.cancel();
    }

    /// Waits until the signal fires; returns at once if it has fired before. The future may be dropped at any time.
    pub async fn cancelled(&self) {
        self.0.cancelled().await;
    }

    /// Tells whether the signal has fired.
    #[must_use]
    pub fn is_cancelled(&self) -> bool {
        self.0.is_cancelled()
    }
}
