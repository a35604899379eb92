//! The call with which a program hands all its leases over before it ends.

use std::sync::Arc;

use crate::{
    client::Client,
    error::Error,
    hold::{Hold, LostReason},
    lease::release_of,
};

/// The number of releases that are under way at a time. A replica limits the calls of one connection.
const MAX_RELEASES: usize = 32;

impl Client {
    /// Releases all leases, leaderships and heartbeats that this client and its clones hold, and then waits as
    /// [`Client::settled`] does. Call it before the program ends, when the work under the leases has stopped.
    ///
    /// Releases that have begun go on if the future is dropped. Attempts that still wait for a lease are not ended, so
    /// drop them first. The client can be used afterwards.
    ///
    /// # Errors
    /// The errors of [`Lease::release`](crate::Lease::release). The leases that are left then run out by themselves.
    pub async fn release_all(&self) -> Result<(), Error> {
        let keepalive = self.keepalive();
        let holds = keepalive.holds().await;
        for hold in &holds {
            hold.lose(LostReason::Released);
            keepalive.forget(hold.token);
        }
        let spawn = |share: &[Arc<Hold>]| {
            let (raw, share) = (self.raw_calls().clone(), share.to_vec());
            self.transport().cleanups.spawn(async move {
                for hold in share {
                    raw.release(release_of(&hold)).await?;
                }
                Ok(())
            })
        };
        let tasks: Vec<_> = holds.chunks(holds.len().div_ceil(MAX_RELEASES).max(1)).map(spawn).collect();
        self.settled().await;
        for task in tasks {
            // These tasks do not panic, and only the end of the runtime aborts them.
            task.await.unwrap_or(Ok::<(), Error>(()))?;
        }
        Ok(())
    }
}
