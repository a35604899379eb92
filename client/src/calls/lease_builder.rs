//! The settings of a lease, and the ways to ask for it.

use std::time::Duration;

use tenure_proto::v1::AcquireRequest;

use crate::{
    base::{cause::Cause, error::Error, info::LeaseInfo, setters::setters},
    calls::client::Client,
    guard::{protocol::Kind, registration::Registrar},
    held::{
        attempt::{LeaseAttempt, Step, Wait},
        hold::{Terms, safe_duration},
        lease::Lease,
    },
    raw::bid::Bid,
};

pub(crate) const DEFAULT_NAMESPACE: &str = "default";

const DEFAULT_DURATION: Duration = Duration::from_secs(15);

/// The settings for acquiring a lease, created by [`Client::lease`].
#[derive(Clone, Debug)]
#[must_use = "no request is sent until you call `acquire`, `try_acquire` or `begin`"]
pub struct LeaseBuilder {
    pub(crate) client: Client,
    pub(crate) request: AcquireRequest,
    pub(crate) bid: Bid,
    duration: Duration,
    pub(crate) wait: Wait,
    stop_before: Option<Duration>,
    renew_every: Option<Duration>,
    jitter: f64,
    claim_first: bool,
    release_on_panic: bool,
    pub(crate) guarded: bool,
    pub(crate) is_heartbeat: bool,
}

/// The result of [`LeaseBuilder::try_acquire`].
#[derive(Debug)]
pub enum Acquired {
    /// This process holds the lease.
    Held(Lease),
    /// Another client holds the lease.
    Denied(Box<LeaseInfo>),
}

impl Client {
    /// Returns a builder for acquiring the lease with this name. The SDK renews an acquired lease until it is released
    /// or lost.
    ///
    /// Finish with [`acquire`](LeaseBuilder::acquire) to wait for the lease, [`try_acquire`](LeaseBuilder::try_acquire)
    /// to try without waiting, or [`begin`](LeaseBuilder::begin) to follow the queue position. Alternatively,
    /// [`shard_group`](LeaseBuilder::shard_group) joins a group of workers, and [`once`](LeaseBuilder::once) acquires
    /// one run of a job.
    pub fn lease(&self, name: impl Into<String>) -> LeaseBuilder {
        let request = AcquireRequest {
            namespace: DEFAULT_NAMESPACE.to_owned(),
            name: name.into(),
            holder: self.unique_holder(),
            ..AcquireRequest::default()
        };
        LeaseBuilder {
            client: self.clone(),
            request,
            bid: Bid::default(),
            duration: DEFAULT_DURATION,
            wait: Wait::No,
            stop_before: None,
            renew_every: None,
            jitter: 0.0,
            claim_first: true,
            release_on_panic: false,
            guarded: true,
            is_heartbeat: false,
        }
    }
}

impl LeaseBuilder {
    setters! {
        /// Sets the namespace. Default: `default`.
        namespace(namespace: impl Into<String>) => request.namespace = namespace.into();
        /// Sets the holder name, which must be 1 to 256 bytes long. Default: [`Client::unique_holder`].
        holder(holder: impl Into<String>) => request.holder = holder.into();
        /// Sets the duration (TTL) of the grant and of each renewal. This is how long other clients wait if this
        /// process dies. It must be between 1 s (or the cluster's minimum) and 24 h. Default: 15 s.
        duration(duration: Duration) => duration = duration;
        /// Sets up to 4 KiB of holder data, such as an address. Other clients see it in [`LeaseInfo::data`]. Default:
        /// none.
        data(data: impl Into<Vec<u8>>) => request.holder_data = data.into().into();
    }

    /// Adds a label. It applies only if this request creates the lease.
    pub fn label(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.request.labels.insert(key.into(), value.into());
        self
    }

    /// Sets all labels. They apply only if this request creates the lease. Default: none.
    pub fn labels<K: Into<String>, V: Into<String>>(mut self, labels: impl IntoIterator<Item = (K, V)>) -> Self {
        self.request.labels = labels.into_iter().map(|(key, value)| (key.into(), value.into())).collect();
        self
    }

    /// Adds an annotation. It applies only if this request creates the lease.
    pub fn annotation(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.request.annotations.insert(key.into(), value.into());
        self
    }

    setters! {
        /// Sets how long the lease is stored once it has no holder and no waiters. It applies only if this request
        /// creates the lease. Default: 1 h.
        retention(retention: Duration) => request.retention = retention.try_into().ok();
        /// Sets how long to wait in the queue while another client holds the lease. Default: [`LeaseBuilder::acquire`]
        /// waits indefinitely, and [`LeaseBuilder::begin`] does not wait.
        wait_for(wait: Duration) => wait = Wait::For(wait);
    }

    /// Waits in the queue until the lease is granted. Every 24 h, the attempt moves to the back of the queue.
    pub fn wait_forever(mut self) -> Self {
        self.wait = Wait::Forever;
        self
    }

    setters! {
        /// Takes the lease immediately from a holder with the same name. The old process is not stopped first, so only
        /// the new fencing token protects your resources from it. Default: `false`.
        reclaim(reclaim: bool) => request.reclaim = reclaim;
        /// Sets the request id, up to 128 bytes. Set it only if the request must outlive this process, so that it can
        /// be retried or released after a restart. Default: an unguessable numbered id.
        request_id(id: impl Into<String>) => request.request_id = id.into();
        /// Sets how long before its deadline the SDK reports a lease as lost if renewals fail. Your work has this much
        /// time to stop before the lease expires. Default: a third of the duration.
        stop_before(time: Duration) => stop_before = Some(time);
        /// Sets the interval between renewals. The upper limit is a third of the duration. An overloaded cluster can
        /// stretch it up to three times. Default: 2/15 of the duration (2 s).
        renew_every(interval: Duration) => renew_every = Some(interval);
        /// Randomly varies [`LeaseBuilder::renew_every`] by this fraction in either direction. For example, 0.04 is
        /// 4 %. Default: 0.
        jitter(share: f64) => jitter = share;
        /// Sets whether the SDK claims a grant from the queue with a renewal before it returns the lease. If `false`, a
        /// handover takes half the time. However, the grant then expires after 2 s if your application drops it, exits
        /// or blocks the runtime within the first 50 ms. Default: `true`.
        claim_first(claim_first: bool) => claim_first = claim_first;
        /// Sets whether a panic that drops the handle releases the lease, with a failure result. Enable this only if no
        /// work, such as a thread or a spawned task, outlives the handle. Default: `false`, so the lease expires.
        release_on_panic(release: bool) => release_on_panic = release;
        /// Sets whether `tenure guard` ends the lease as soon as this process dies, provided that `TENURE_GUARD` is
        /// set. Disable this if the lease protects something that outlives the process, such as an address. Default: `true`.
        ///
        /// A lease is never guarded if it has a [`request_id`](Self::request_id) or uses [`reclaim`](Self::reclaim). A
        /// [`Lease`] that is dropped without a panic is no longer guarded.
        guarded(guarded: bool) => guarded = guarded;
    }

    /// Requests a read lock. Any number of readers can hold the lease at once, but not while a client holds it
    /// exclusively. Each reader has its own token. This cannot be combined with [`limit`](Self::limit) or
    /// [`reclaim`](Self::reclaim).
    pub fn shared(mut self) -> Self {
        self.bid.shared = true;
        self
    }

    setters! {
        /// Uses the lease as a semaphore. The holders' total weight never exceeds the smallest of their limits. Each
        /// holder gets a permit with its own [number](Lease::number) and token. The limit must be at least 1, and
        /// cannot be combined with [`reclaim`](Self::reclaim). Default: one exclusive holder.
        limit(limit: u32) => bid.limit = Some(limit);
        /// Sets how much of the [`limit`](Self::limit) this holder uses, from 1 up to the limit. Default: 1.
        weight(weight: u32) => bid.weight = Some(weight);
        /// Sets the queue priority. Waiters are served by priority, highest first, and then in order of arrival.
        /// Default: 0.
        priority(priority: i64) => bid.priority = priority;
        /// Asks the holder to yield once this attempt has waited this long. The attempt must be first in the queue, and
        /// the holder must have a lower priority and a [`drain`](Self::drain) time. The maximum is 24 h. Default:
        /// never.
        preempt_after(wait: Duration) => bid.preempt_after = Some(wait);
        /// Agrees to [yield](Lease::yield_requested) to a waiter with a higher priority, and sets how long this holder
        /// needs to step down. The holder learns of the request at its next renewal, so add the renewal interval.
        /// The maximum is 24 h. Default: the holder yields only on [`Client::request_yield`].
        drain(time: Duration) => bid.drain = Some(time);
    }

    /// Waits until this process holds the lease. It waits indefinitely unless you set [`LeaseBuilder::wait_for`].
    ///
    /// # Errors
    /// [`Error::Refused`] if the wait times out. Otherwise, the same errors as [`LeaseAttempt::next`].
    pub async fn acquire(mut self) -> Result<Lease, Error> {
        if matches!(self.wait, Wait::No) {
            self.wait = Wait::Forever;
        }
        let text = format!("acquire {}/{}", self.request.namespace, self.request.name);
        match self.decision().await? {
            Acquired::Held(lease) => Ok(lease),
            Acquired::Denied(lease) => {
                Err(Error::refused(text, format!("{} holds it, and the wait timed out", lease.holder)))
            }
        }
    }

    /// Tries to acquire the lease without waiting in the queue.
    ///
    /// # Errors
    /// The same errors as [`LeaseAttempt::next`]. It is not an error if another client holds the lease.
    pub async fn try_acquire(mut self) -> Result<Acquired, Error> {
        self.wait = Wait::No;
        self.decision().await
    }

    async fn decision(self) -> Result<Acquired, Error> {
        let mut attempt = self.begin()?;
        loop {
            match attempt.next().await? {
                Step::Queued { .. } => {}
                Step::Held(lease) => return Ok(Acquired::Held(lease)),
                Step::Denied(lease) => return Ok(Acquired::Denied(lease)),
            }
        }
    }

    /// Starts an attempt that reports each step. Nothing is sent until the first call to [`LeaseAttempt::next`]. Must
    /// be called on a tokio runtime.
    ///
    /// # Errors
    /// [`Error::Misuse`] if the durations or other options are inconsistent.
    pub fn begin(self) -> Result<LeaseAttempt, Error> {
        let (terms, request) = (self.terms()?, self.wire_request()?);
        let (raw, keepalive) = (self.client.raw_calls().clone(), self.client.keepalive());
        let registrar = self.registrar(&request);
        Ok(LeaseAttempt::new(raw, keepalive, request, self.duration, terms, self.wait, registrar))
    }

    /// Returns how a request is registered with `tenure guard`, or `None` if it is not.
    pub(crate) fn registrar(&self, request: &AcquireRequest) -> Option<Registrar> {
        let registry = self.client.transport().guard.filter(|_| self.guarded)?;
        Some(Registrar { registry, kind: Kind::of(request, self.is_heartbeat)? })
    }

    /// Returns the request with the duration and the options, which must have been checked.
    pub(crate) fn wire_request(&self) -> Result<AcquireRequest, Error> {
        let mut request = self.request.clone();
        self.bid.write_to(&mut request);
        request.duration = Some(
            self.duration
                .try_into()
                .map_err(|_| Error::misuse("acquire", "the duration is too long").because(Cause::WrongDuration))?,
        );
        Ok(request)
    }

    /// Checks the settings, and returns those of the hold, with defaults for those that are not set.
    pub(crate) fn terms(&self) -> Result<Terms, Error> {
        self.bid.check("acquire", self.request.reclaim)?;
        let safe_duration = safe_duration(self.duration);
        let stop_before = self.stop_before.unwrap_or(self.duration / 3);
        if stop_before >= safe_duration {
            return Err(Error::misuse(
                "acquire",
                format!("stop_before ({stop_before:?}) is too long for the duration ({:?})", self.duration),
            )
            .because(Cause::WrongDuration));
        }
        if self.renew_every.is_some_and(|interval| interval.is_zero()) {
            return Err(Error::misuse("acquire", "renew_every must not be zero"));
        }
        // Two renewals fit into the time until the lease is given up, whatever interval is set.
        let max_interval = (self.duration / 3).min((safe_duration - stop_before) / 2);
        let renew_every = self.renew_every.unwrap_or(self.duration * 2 / 15).min(max_interval);
        let Self { jitter, claim_first, release_on_panic, .. } = *self;
        Ok(Terms { stop_before, renew_every, jitter, claim_first, release_on_panic })
    }
}
