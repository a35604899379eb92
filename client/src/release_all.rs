//! The call with which a program hands all its leases over before it ends.

use std::sync::Arc;

use tokio::{runtime::Handle, task::JoinHandle};

use crate::{
    client::Client,
    error::Error,
    hold::{Hold, LostReason},
    keepalive::Keepalive,
    lease::release_of,
    raw::RawClient,
    shard_worker::Ending,
};

/// The number of releases that are under way at a time. A replica limits the calls of one connection.
pub(crate) const MAX_RELEASES: usize = 32;

impl Client {
    /// [Closes](crate::ShardGroup::close) the groups of this client and its clones, releases all their leases,
    /// leaderships and heartbeats, and then waits as [`Client::settled`] does. Call it before the program ends, when
    /// the work under the leases has stopped.
    ///
    /// Releases that have begun go on if the future is dropped. Attempts that still wait for a lease are not ended, so
    /// drop them first. The client can be used afterwards.
    ///
    /// # Errors
    /// The errors of [`Lease::release`](crate::Lease::release). The leases that are left then run out by themselves.
    pub async fn release_all(&self) -> Result<(), Error> {
        let runtime = Handle::current();
        let groups = self.workers().all().iter().map(|worker| worker.end_on(Ending::Close, &runtime)).collect();
        // The places end first, so that no shard comes back.
        let closed = all_done(groups).await;
        let keepalive = self.keepalive();
        let holds = keepalive.holds().await;
        let released = release_holds(self.raw_calls(), &keepalive, &holds).await;
        self.settled().await;
        closed.and(released)
    }
}

/// Ends holds here, and releases them, a few at a time. The releases go on if the future is dropped.
pub(crate) async fn release_holds(raw: &RawClient, keepalive: &Keepalive, holds: &[Arc<Hold>]) -> Result<(), Error> {
    for hold in holds {
        hold.lose(LostReason::Released);
        keepalive.forget(hold.token);
    }
    let spawn = |share: &[Arc<Hold>]| {
        let (own, share) = (raw.clone(), share.to_vec());
        raw.transport().cleanups.spawn(async move {
            for hold in share {
                own.release(release_of(&hold)).await?;
            }
            Ok(())
        })
    };
    let tasks = holds.chunks(holds.len().div_ceil(MAX_RELEASES).max(1)).map(spawn).collect();
    all_done(tasks).await
}

/// Waits for all of these releases, and returns the first error.
async fn all_done(tasks: Vec<JoinHandle<Result<(), Error>>>) -> Result<(), Error> {
    let mut result = Ok(());
    for task in tasks {
        // These tasks do not panic, and only the end of the runtime aborts them.
        result = result.and(task.await.unwrap_or(Ok(())));
    }
    result
}
