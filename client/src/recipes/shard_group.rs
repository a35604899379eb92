//! A worker in a group, among whose workers the cluster divides shards.

use std::sync::Arc;

use tokio::runtime::Handle;

use crate::{
    base::error::Error,
    calls::{client::Client, lease_builder::LeaseBuilder},
    held::{
        attempt::Wait,
        lease::Lease,
        shard_place::Place,
        shard_worker::{Ending, Worker},
    },
};

impl Client {
    /// Calls [`LeaseBuilder::shard_group`] with the default settings.
    ///
    /// # Errors
    /// The same errors as [`LeaseBuilder::shard_group`].
    pub async fn shard_group(&self, name: impl Into<String>, count: u32) -> Result<ShardGroup, Error> {
        self.lease(name).shard_group(count).await
    }
}

impl LeaseBuilder {
    /// Joins the group of workers that share this lease's shards, numbered 0 to `count - 1`. It returns once the
    /// cluster has confirmed the join. All workers must use the same count, from 1 to 131,072, and each needs its own
    /// holder name.
    ///
    /// The settings apply to each shard, and the [`drain`](Self::drain) time defaults to 30 s. With
    /// [`reclaim`](Self::reclaim), the worker immediately gets back the shards that are still held under its name, with
    /// new tokens.
    ///
    /// ```no_run
    /// # async fn example(client: tenure_client::Client) -> Result<(), tenure_client::Error> {
    /// let mut group = client.lease("mail").shard_group(1024).await?;
    /// while let Some(shard) = group.next().await? {
    ///     tokio::spawn(async move {
    ///         tokio::select! { () = consume_until_asked_to_yield(&shard) => {}, _ = shard.lost() => {} }
    ///         shard.release().await
    ///     });
    /// }
    /// # Ok(())
    /// # }
    /// # async fn consume_until_asked_to_yield(shard: &tenure_client::Lease) {}
    /// ```
    ///
    /// # Errors
    /// [`Error::Refused`] with the reason `SHARDS_MISMATCH` if the lease is in use with a different count, or not as a
    /// group. [`Error::Misuse`] if the count is invalid, or if you set an option that does not apply to a worker:
    /// `limit`, `shared`, `priority`, `preempt_after`, `wait_for` or `at_most_once`. Otherwise, the same errors as
    /// [`LeaseAttempt::next`](crate::LeaseAttempt::next).
    pub async fn shard_group(mut self, count: u32) -> Result<ShardGroup, Error> {
        if matches!(self.wait, Wait::For(_)) {
            return Err(Error::wrong_option(
                "acquire",
                "wait_for",
                "does not apply to a worker, which stays until it leaves",
            ));
        }
        self.bid.shards = Some(count);
        let (terms, mut request) = (self.terms()?, self.wire_request()?);
        let registrar = self.registrar(&request);
        if request.request_id.is_empty() {
            // A numbered id would be overtaken by the later requests of this client.
            request.request_id = self.client.transport().random.uuid();
        }
        let registration = registrar.map(|registrar| registrar.register(&request)).unwrap_or_default();
        let worker = Worker::new(self.client.raw_calls(), self.client.keepalive(), &request, terms, registration);
        self.client.workers().add(&worker);
        // From here on, a future that is dropped gives the place up.
        let group = ShardGroup { worker: Arc::clone(&worker) };
        Place::join(worker, request).await?;
        Ok(group)
    }
}

/// This process's membership in a group of workers, created by [`LeaseBuilder::shard_group`].
///
/// The worker stays in the group through replica failures and outages of any length. It claims and renews its shards in
/// the background. Dropping it performs [`ShardGroup::leave`] in the background.
#[derive(Debug)]
#[must_use = "dropping the group leaves it"]
pub struct ShardGroup {
    worker: Arc<Worker>,
}

impl ShardGroup {
    /// Returns the name under which this process holds its shards.
    #[must_use]
    pub fn holder(&self) -> &str {
        self.worker.holder()
    }

    /// Waits for the next shard, or returns `None` once this worker has left. This method is cancel safe: dropping the
    /// future loses nothing.
    ///
    /// A shard is an ordinary lease with a [number](Lease::number). When it is
    /// [asked to yield](Lease::yield_requested), finish its work and release it. A shard that is asked to yield or lost
    /// before this call returns it is skipped. The same number can be returned again with a larger token, in which case
    /// its earlier handle is lost.
    ///
    /// # Errors
    /// [`Error::Refused`] or [`Error::Misuse`] if the worker has been permanently removed from the group. For example,
    /// the reason is `RECLAIMED` if another process has joined with the same holder name. All shards are then asked to
    /// yield, and later calls return the same error.
    pub async fn next(&mut self) -> Result<Option<Lease>, Error> {
        self.worker.next().await
    }

    /// Leaves the group, releases the shards that [`ShardGroup::next`] has not returned yet, and asks the others to
    /// yield. Those are renewed until you release them, and their [`yield_in`](Lease::yield_in) counts down the drain
    /// time. If you drop the future after its first poll, this continues in the background.
    ///
    /// # Errors
    /// The same errors as [`Lease::release`]. The worker has left regardless: it receives no more shards, and any
    /// shards that could not be released expire.
    pub async fn leave(&self) -> Result<(), Error> {
        self.worker.end(Ending::Leave).await
    }

    /// Leaves the group and releases all shards. Stop the work on them first.
    ///
    /// # Errors
    /// The same errors as [`ShardGroup::leave`].
    pub async fn close(&self) -> Result<(), Error> {
        self.worker.end(Ending::Close).await
    }

    /// Leaves the group and stops the renewals, but releases no shards. Their handles are lost, so stop the work first.
    /// A process that joins with the same holder name and [`reclaim`](LeaseBuilder::reclaim) before the shards expire
    /// gets them back, so a restart moves no shards. The worker is no longer [guarded](LeaseBuilder::guarded).
    ///
    /// # Errors
    /// The same errors as [`ShardGroup::leave`].
    pub async fn close_keeping_shards(&self) -> Result<(), Error> {
        self.worker.end(Ending::Keep).await
    }
}

impl Drop for ShardGroup {
    fn drop(&mut self) {
        if let Ok(runtime) = Handle::try_current() {
            self.worker.end_on(Ending::Leave, &runtime);
        } else {
            self.worker.abandon();
        }
    }
}
