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
    /// Does what [`LeaseBuilder::shard_group`] does, with the default settings.
    ///
    /// # Errors
    /// The errors of [`LeaseBuilder::shard_group`].
    pub async fn shard_group(&self, name: impl Into<String>, count: u32) -> Result<ShardGroup, Error> {
        self.lease(name).shard_group(count).await
    }
}

impl LeaseBuilder {
    /// Joins the workers among whom the shards 0 to `count - 1` of this lease are divided, and returns once the cluster
    /// has confirmed the place. All workers name the same count, from 1 to 131,072, and each has its own holder name.
    ///
    /// The settings apply to each shard, and the [`drain`](Self::drain) time is 30 s by default. With
    /// [`reclaim`](Self::reclaim), the shards that this holder name still has come back at once, with new tokens.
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
    /// [`Error::Refused`] with the reason `SHARDS_MISMATCH` if the lease is in use with another count, or not as a
    /// group. [`Error::Misuse`] for a wrong count, and for an option that a worker cannot have: `limit`, `shared`,
    /// `priority`, `preempt_after`, `wait_for` and `at_most_once`. Otherwise the errors of
    /// [`LeaseAttempt::next`](crate::LeaseAttempt::next).
    pub async fn shard_group(mut self, count: u32) -> Result<ShardGroup, Error> {
        if matches!(self.wait, Wait::For(_)) {
            return Err(Error::wrong_option(
                "acquire",
                "wait_for",
                "is no option of a worker, which stays until it leaves",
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

/// The place of this process in a group of workers; made by [`LeaseBuilder::shard_group`].
///
/// It keeps the place through failures of replicas and outages of any length, and claims and renews its shards in the
/// background. Dropping it does what [`ShardGroup::leave`] does, in the background.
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

    /// Waits for the next shard; `None` once this worker has left. If the future is dropped, nothing is lost.
    ///
    /// A shard is an ordinary lease with a [number](Lease::number). Release it when it is
    /// [asked to yield](Lease::yield_requested) and has drained. One that is asked to yield or lost before this call
    /// has returned it is never returned. A number can come again with a larger token; its earlier handle is then lost.
    ///
    /// # Errors
    /// [`Error::Refused`] or [`Error::Misuse`] if the place has ended for good, for example with the reason `RECLAIMED`
    /// because another process has joined with this holder name. All shards are then asked to yield, and later calls
    /// return the same error.
    pub async fn next(&mut self) -> Result<Option<Lease>, Error> {
        self.worker.next().await
    }

    /// Ends the place, releases the shards that [`ShardGroup::next`] has not returned, and asks the others to yield.
    /// Those are renewed until the program releases them; their [`yield_in`](Lease::yield_in) counts the drain time
    /// down. If the future is dropped after its first poll, all this goes on in the background.
    ///
    /// # Errors
    /// The errors of [`Lease::release`]. The worker has left all the same: the cluster gives it no more shards, and
    /// those that could not be released run out.
    pub async fn leave(&self) -> Result<(), Error> {
        self.worker.end(Ending::Leave).await
    }

    /// Leaves, and releases all shards. Stop the work on them first.
    ///
    /// # Errors
    /// The errors of [`ShardGroup::leave`].
    pub async fn close(&self) -> Result<(), Error> {
        self.worker.end(Ending::Close).await
    }

    /// Ends the place and the renewals, and releases nothing. The handles are lost, so stop the work first. A process
    /// that joins with the same holder name and [`reclaim`](LeaseBuilder::reclaim) before the shards run out gets
    /// them back, so that a restart moves none. The worker is no longer [guarded](LeaseBuilder::guarded).
    ///
    /// # Errors
    /// The errors of [`ShardGroup::leave`].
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
