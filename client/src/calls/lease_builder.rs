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

/// The longest default of [`LeaseBuilder::stop_before`].
const MAX_DEFAULT_STOP_BEFORE: Duration = Duration::from_millis(250);

/// The settings of a lease; made by [`Client::lease`].
#[derive(Clone, Debug)]
#[must_use = "nothing is asked for before `acquire`, `try_acquire` or `begin`"]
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

/// The answer to [`LeaseBuilder::try_acquire`].
#[derive(Debug)]
pub enum Acquired {
    /// This process holds the lease.
    Held(Lease),
    /// Somebody else holds the lease.
    Denied(Box<LeaseInfo>),
}

impl Client {
    /// Prepares to ask for the lease of this name: a lock that renews itself until it is released or lost.
    ///
    /// End with [`acquire`](LeaseBuilder::acquire) to wait for the lease, with
    /// [`try_acquire`](LeaseBuilder::try_acquire) not to wait, or with [`begin`](LeaseBuilder::begin) to see the
    /// position in the queue. [`shard_group`](LeaseBuilder::shard_group) joins a group of workers, and
    /// [`once`](LeaseBuilder::once) asks for one run of a job.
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
        /// Sets the name of the holder, 1 to 256 bytes. Default: [`Client::unique_holder`].
        holder(holder: impl Into<String>) => request.holder = holder.into();
        /// Sets how long a grant and each renewal last, which is how long others wait when this process dies. From 1 s
        /// (or the minimum of the cluster) to 24 h. Default: 15 s.
        duration(duration: Duration) => duration = duration;
        /// Sets the data that others see in [`LeaseInfo::data`], such as an address; at most 4 KiB. Default: none.
        data(data: impl Into<Vec<u8>>) => request.holder_data = data.into().into();
    }

    /// Adds a label. It counts only if this attempt creates the lease.
    pub fn label(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.request.labels.insert(key.into(), value.into());
        self
    }

    /// Sets all labels. They count only if this attempt creates the lease. Default: none.
    pub fn labels<K: Into<String>, V: Into<String>>(mut self, labels: impl IntoIterator<Item = (K, V)>) -> Self {
        self.request.labels = labels.into_iter().map(|(key, value)| (key.into(), value.into())).collect();
        self
    }

    /// Adds an annotation. It counts only if this attempt creates the lease.
    pub fn annotation(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.request.annotations.insert(key.into(), value.into());
        self
    }

    setters! {
        /// Sets how long the lease is kept once nobody holds or waits for it. It counts only if this attempt creates
        /// the lease. Default: 1 h.
        retention(retention: Duration) => request.retention = retention.try_into().ok();
        /// Waits in the queue for this long while somebody else holds the lease. Default: [`LeaseBuilder::acquire`]
        /// waits for ever, and [`LeaseBuilder::begin`] does not wait.
        wait_for(wait: Duration) => wait = Wait::For(wait);
    }

    /// Waits in the queue until the lease is granted. After each day the attempt gives up its place for the last one.
    pub fn wait_forever(mut self) -> Self {
        self.wait = Wait::Forever;
        self
    }

    setters! {
        /// Takes the lease over from a holder of the same name. The new token fences the old process. Default: no.
        reclaim(reclaim: bool) => request.reclaim = reclaim;
        /// Sets the id of this attempt, at most 128 bytes. Set it only if the attempt must survive this process, which
        /// can then repeat or release it. Default: a numbered one that nobody can guess.
        request_id(id: impl Into<String>) => request.request_id = id.into();
        /// Sets how long before its deadline an unrenewed lease is given up. Work has this time to stop before anybody
        /// else can be granted the lease. Default: a twentieth of the duration, at most 250 ms.
        stop_before(time: Duration) => stop_before = Some(time);
        /// Sets the longest time between renewals. Default, and at most: a third of the duration.
        renew_every(interval: Duration) => renew_every = Some(interval);
        /// Varies [`LeaseBuilder::renew_every`] by this share, up and down; 0.04 is 4 %. Default: 0.
        jitter(share: f64) => jitter = share;
        /// Sets whether a grant from the queue is renewed before it is returned. If not, a hand-over takes half the
        /// time, but the grant runs out after 2 s if the program drops it, ends or blocks the runtime in its first
        /// 50 ms. Default: yes.
        claim_first(claim_first: bool) => claim_first = claim_first;
        /// Sets whether a panic that drops the handle releases the lease, with a failure as its result. Set it only if
        /// no work outlives the handle, such as a thread or a spawned task. Default: no, the lease runs out.
        release_on_panic(release: bool) => release_on_panic = release;
        /// Sets whether `tenure guard` ends the lease as soon as this process has died, if `TENURE_GUARD` is set. Set
        /// it to false if the lease protects something that outlives this process, such as a child process or an
        /// address. Default: yes.
        ///
        /// A lease with a [`request_id`](Self::request_id) is never guarded, nor is one that
        /// [reclaims](Self::reclaim). A [`Lease`] that is dropped without a panic is no longer guarded.
        guarded(guarded: bool) => guarded = guarded;
    }

    /// Asks as a reader: any number of readers hold the lease at once, but none beside a holder of the whole lease.
    /// Each gets a sublease with a token of its own. It excludes [`limit`](Self::limit) and [`reclaim`](Self::reclaim).
    pub fn shared(mut self) -> Self {
        self.bid.shared = true;
        self
    }

    setters! {
        /// Makes the lease a semaphore: the weights of all holders stay within the smallest limit that one of them has
        /// named. Each gets a sublease with a [number](Lease::number) and a token of its own. It is at least 1, and
        /// excludes [`reclaim`](Self::reclaim). Default: the whole lease for one holder.
        limit(limit: u32) => bid.limit = Some(limit);
        /// Sets how much of the [`limit`](Self::limit) this holder takes, from 1 to that limit. Default: 1.
        weight(weight: u32) => bid.weight = Some(weight);
        /// Sets the rank in the queue, which is ordered by priority, the highest first, and then by arrival.
        /// Default: 0.
        priority(priority: i64) => bid.priority = priority;
        /// Asks the holder to yield once this attempt has waited so long, if it is the first in the queue and the
        /// holder has a lower priority and has named a [`drain`](Self::drain) time. At most 24 h. Default: never.
        preempt_after(wait: Duration) => bid.preempt_after = Some(wait);
        /// Agrees to [yield](Lease::yield_requested) to a waiter of higher priority, and names the time that this
        /// holder needs to step down. It hears of the yield at its next renewal, so allow for a third of the duration.
        /// At most 24 h. Default: only [`Client::request_yield`] makes it yield.
        drain(time: Duration) => bid.drain = Some(time);
    }

    /// Waits until this process holds the lease, for ever unless [`LeaseBuilder::wait_for`] was set.
    ///
    /// # Errors
    /// [`Error::Refused`] if the wait is over; otherwise the errors of [`LeaseAttempt::next`].
    pub async fn acquire(mut self) -> Result<Lease, Error> {
        if matches!(self.wait, Wait::No) {
            self.wait = Wait::Forever;
        }
        let text = format!("acquire {}/{}", self.request.namespace, self.request.name);
        match self.decision().await? {
            Acquired::Held(lease) => Ok(lease),
            Acquired::Denied(lease) => {
                Err(Error::refused(text, format!("{} holds it, and the wait is over", lease.holder)))
            }
        }
    }

    /// Asks for the lease once, and does not wait in the queue.
    ///
    /// # Errors
    /// The errors of [`LeaseAttempt::next`]. A lease that somebody else holds is no error.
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

    /// Begins an attempt that tells each of its steps. Nothing is sent before the first [`LeaseAttempt::next`]. Must be
    /// called on a tokio runtime.
    ///
    /// # Errors
    /// [`Error::Misuse`] if the durations or the other options do not fit together.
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
        let stop_before = self.stop_before.unwrap_or_else(|| (self.duration / 20).min(MAX_DEFAULT_STOP_BEFORE));
        if stop_before >= safe_duration {
            return Err(Error::misuse(
                "acquire",
                format!("stop_before ({stop_before:?}) leaves nothing of the duration ({:?})", self.duration),
            )
            .because(Cause::WrongDuration));
        }
        if self.renew_every.is_some_and(|interval| interval.is_zero()) {
            return Err(Error::misuse("acquire", "renew_every must not be zero"));
        }
        // Two renewals fit into the time until the lease is given up, whatever interval is set.
        let max_interval = (self.duration / 3).min((safe_duration - stop_before) / 2);
        let renew_every = self.renew_every.unwrap_or(max_interval).min(max_interval);
        let Self { jitter, claim_first, release_on_panic, .. } = *self;
        Ok(Terms { stop_before, renew_every, jitter, claim_first, release_on_panic })
    }
}
