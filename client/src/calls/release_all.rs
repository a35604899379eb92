//! The call with which a program hands all its leases over before it ends.

use tokio::runtime::Handle;

use crate::{
    base::error::Error,
    calls::client::Client,
    held::{
        lease::{all_done, release_holds},
        shard_worker::Ending,
    },
};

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
