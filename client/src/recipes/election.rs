//! Leader election: one of many processes leads, and the others wait in the queue of the cluster.
//!
//! **Invariant**: a term always has a live token and a deadline, and work under it is told to stop before that
//! deadline.

use std::{sync::Arc, time::Duration};

use crate::{
    base::{
        cause::Cause,
        code::Code,
        error::Error,
        info::{LeaseInfo, LeaseState},
        setters::setters,
    },
    calls::{
        client::Client,
        lease_builder::{DEFAULT_NAMESPACE, LeaseBuilder},
    },
    guard::registry::Registry,
    held::{attempt::Step, lease::Lease},
    raw::bid::Bid,
    recipes::{
        candidate_health::{CheckFunction, HealthCheck},
        election_status::{Campaign, ElectionState, ElectionStatus, StuckLeader, Tracker},
        leader_watch::{Leader, LeaderWatch},
    },
};

pub(super) type OnNewLeader = Arc<dyn Fn(&Leader) + Send + Sync>;

/// The callbacks of a candidate, which `election_callbacks.rs` calls.
#[derive(Clone, Default)]
pub(super) struct Callbacks {
    pub(super) on_stopped: Option<Arc<dyn Fn() + Send + Sync>>,
    pub(super) on_new_leader: Option<OnNewLeader>,
}

impl std::fmt::Debug for Callbacks {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Callbacks")
    }
}

const DEFAULT_DURATION: Duration = Duration::from_secs(15);
/// The factor by which the renew deadline must exceed the retry period, so that one slow renewal does not end the
/// term. It is that of client-go.
const RETRY_FACTOR: f64 = 1.2;
const SECOND: Duration = Duration::from_secs(1);

/// The settings of a candidate, created by [`Client::election`]. The defaults match client-go.
#[derive(Clone, Debug)]
#[must_use = "nothing happens until you call `build`"]
pub struct ElectionBuilder {
    client: Client,
    namespace: String,
    name: String,
    holder: Option<String>,
    data: Vec<u8>,
    duration: Duration,
    renew_deadline: Option<Duration>,
    retry_period: Option<Duration>,
    bid: Bid,
    callbacks: Callbacks,
    check: Option<CheckFunction>,
    check_interval: Duration,
    check_timeout: Option<Duration>,
    check_failures: u32,
    guarded: bool,
}

impl Client {
    /// Returns a builder for a candidate in the election with this name. An election is a lease with the same name,
    /// whose holder is the leader. If a campaign creates the lease, it adds the label `tenure.dev/kind=election`.
    ///
    /// Finish with [`build`](ElectionBuilder::build). Then call [`run_until`](LeaderElection::run_until) to campaign,
    /// or [`observe`](LeaderElection::observe) to follow the leader.
    pub fn election(&self, name: impl Into<String>) -> ElectionBuilder {
        ElectionBuilder {
            client: self.clone(),
            namespace: DEFAULT_NAMESPACE.to_owned(),
            name: name.into(),
            holder: None,
            data: Vec::new(),
            duration: DEFAULT_DURATION,
            renew_deadline: None,
            retry_period: None,
            bid: Bid::default(),
            callbacks: Callbacks::default(),
            check: None,
            check_interval: SECOND,
            check_timeout: None,
            check_failures: 1,
            guarded: true,
        }
    }
}

impl ElectionBuilder {
    setters! {
        /// Sets the namespace. Default: `default`.
        namespace(namespace: impl Into<String>) => namespace = namespace.into();
        /// Sets the candidate's name, which must be 1 to 256 bytes long and unique to this process. Default:
        /// [`Client::unique_holder`].
        holder(holder: impl Into<String>) => holder = Some(holder.into());
        /// Sets the lease duration, which is how long the other candidates wait if the leader dies. Unless you also set
        /// them, the renew deadline and the retry period scale with it. Default: 15 s.
        duration(duration: Duration) => duration = duration;
        /// Sets up to 4 KiB of data that this candidate publishes as the leader, such as its address. Observers see it
        /// in [`Leader::data`]. Default: none.
        data(data: impl Into<Vec<u8>>) => data = data.into();
        /// Sets how long the leader keeps working without a successful renewal. The rest of the duration is the time
        /// that its work has to stop. Default: two thirds of the duration (10 s).
        renew_deadline(deadline: Duration) => renew_deadline = Some(deadline);
        /// Sets the maximum interval between renewals, and the delay after the cluster rejects a campaign. Default:
        /// 2/15 of the duration (2 s).
        retry_period(period: Duration) => retry_period = Some(period);
        /// Sets the priority among waiting candidates. The highest priority is elected first. Default: 0.
        priority(priority: i64) => bid.priority = priority;
        /// Asks the leader to yield once this candidate has waited this long. The candidate must be first in the queue,
        /// and the leader must have a lower priority and a [`drain`](Self::drain) time. Default: never.
        preempt_after(wait: Duration) => bid.preempt_after = Some(wait);
        /// Agrees to yield to a candidate with a higher priority, and sets how long this candidate needs to step down.
        /// Default: it yields only on [`Client::request_yield`].
        drain(time: Duration) => bid.drain = Some(time);
        /// Sets a function that is called once after each term of this candidate, also before
        /// [`RunError::StillRunning`](crate::RunError::StillRunning) is returned. The next campaign waits for it, but
        /// only for the time that work has to stop (5 s). It runs on a blocking thread, and a panic is only logged.
        on_stopped(callback: impl Fn() + Send + Sync + 'static) => callbacks.on_stopped = Some(Arc::new(callback));
        /// Sets a function that is called for each new leader while [`LeaderElection::run_until`] runs, including this
        /// candidate. It can miss a very short term. The calls run one at a time on a blocking thread, so they delay
        /// neither the campaign nor the work. A panic is only logged.
        on_new_leader(callback: impl Fn(&Leader) + Send + Sync + 'static) =>
            callbacks.on_new_leader = Some(Arc::new(callback));
        /// Sets the time from the end of one [health check](Self::health_check) to the start of the next. Default: 1 s.
        health_check_interval(interval: Duration) => check_interval = interval;
        /// Sets the timeout after which a health check counts as failed. Default: a third of the duration, and at least
        /// 1 s.
        health_check_timeout(timeout: Duration) => check_timeout = Some(timeout);
        /// Sets the number of consecutive failed health checks after which a leader steps down. A standby leaves the
        /// queue after one. Default: 1.
        health_check_failures(failures: u32) => check_failures = failures;
        /// Sets whether `tenure guard` ends the lease as soon as this process dies, provided that `TENURE_GUARD` is
        /// set. Disable this if the lease protects something that outlives the process, such as an address. Default: `true`.
        guarded(guarded: bool) => guarded = guarded;
    }

    /// Lets this candidate lead only while `check` returns `Ok`. An unhealthy leader cancels its work and resigns, and
    /// an unhealthy standby does not campaign. A check that panics or times out counts as failed. Default: no check.
    pub fn health_check<Check>(mut self, check: impl Fn() -> Check + Send + Sync + 'static) -> Self
    where
        Check: Future<Output = Result<(), Box<dyn std::error::Error + Send + Sync>>> + Send + 'static,
    {
        self.check = Some(CheckFunction::new(check));
        self
    }

    /// Validates the settings and creates the candidate. It sends no requests.
    ///
    /// # Errors
    /// [`Error::Misuse`] unless all of these conditions are met:
    ///
    /// - duration > renew deadline > 1.2 × retry period > 0.
    /// - The name and the holder are not empty.
    /// - `drain` and `preempt_after` are at most 24 h.
    /// - No health check setting is zero.
    pub fn build(self) -> Result<LeaderElection, Error> {
        let renew_deadline = self.renew_deadline.unwrap_or(self.duration * 2 / 3);
        let retry_period = self.retry_period.unwrap_or(self.duration * 2 / 15);
        let misuse = |message: String| Err(Error::misuse("election", message));
        if self.name.is_empty() || self.holder.as_ref().is_some_and(String::is_empty) {
            return misuse("name and holder must not be empty".into());
        }
        if self.duration <= renew_deadline {
            let message =
                format!("the duration ({:?}) must be greater than renew_deadline ({renew_deadline:?})", self.duration);
            return Err(Error::misuse("election", message).because(Cause::WrongDuration));
        }
        if retry_period.is_zero() || renew_deadline <= retry_period.mul_f64(RETRY_FACTOR) {
            return misuse(format!(
                "renew_deadline ({renew_deadline:?}) must be greater than 1.2 × retry_period ({retry_period:?}), \
                 and retry_period must be greater than zero"
            ));
        }
        self.bid.check("election", false)?;
        let timeout = self.check_timeout.unwrap_or(SECOND.max(self.duration / 3));
        if self.check_interval.is_zero() || timeout.is_zero() || self.check_failures == 0 {
            return misuse("the interval, timeout and failures of the health check must be greater than zero".into());
        }
        let health_check = self.check.map(|function| HealthCheck {
            function,
            interval: self.check_interval,
            timeout,
            failures: self.check_failures,
        });
        let holder = self.holder.unwrap_or_else(|| self.client.unique_holder());
        let Self { client, namespace, name, data, duration, bid, callbacks, guarded, .. } = self;
        Ok(LeaderElection {
            client,
            namespace,
            name,
            holder,
            data,
            duration,
            renew_deadline,
            retry_period,
            bid,
            callbacks,
            health_check,
            guarded,
            tracker: Arc::default(),
        })
    }
}

/// A candidate in an election, created by [`ElectionBuilder::build`]. Clones represent the same candidate, so campaign
/// with only one of them.
#[derive(Clone, Debug)]
pub struct LeaderElection {
    pub(super) client: Client,
    namespace: String,
    pub(super) name: String,
    holder: String,
    data: Vec<u8>,
    pub(super) duration: Duration,
    pub(super) renew_deadline: Duration,
    pub(super) retry_period: Duration,
    bid: Bid,
    pub(super) callbacks: Callbacks,
    pub(super) health_check: Option<HealthCheck>,
    guarded: bool,
    pub(super) tracker: Arc<Tracker>,
}

/// The lease of a candidate that has just been elected. Its status shows a campaign until the term begins.
pub(super) struct Elected<'a> {
    pub(super) lease: Lease,
    pub(super) campaign: Campaign<'a>,
}

impl LeaderElection {
    /// Returns the name of this candidate.
    #[must_use]
    pub fn holder(&self) -> &str {
        &self.holder
    }

    /// Campaigns. Once the cluster has accepted this candidate, rejected credentials are retried. Dropping
    /// the future withdraws the candidate.
    pub(super) async fn wait_until_elected(&self) -> Result<Elected<'_>, Error> {
        let mut attempt = self.lease().wait_forever().begin()?;
        let campaign = self.tracker.begin_campaign();
        loop {
            let step = attempt.next().await;
            campaign.note_response(step.as_ref().err());
            let is_rejected = step.as_ref().is_err_and(|error| error.failure().code == Code::Unauthenticated);
            let awaits_credentials = is_rejected && campaign.was_accepted();
            match step {
                Ok(Step::Held(lease)) => return Ok(Elected { lease, campaign }),
                Ok(Step::Queued { position, .. }) => {
                    tracing::debug!(target: "tenure_client::election", election = self.name, position, "in the queue")
                }
                // An attempt that waits for ever is not denied.
                Ok(Step::Denied(_)) => {}
                // A proxy without a route answers so for a while.
                Err(error @ Error::Misuse(_)) if !error.failure().wrong_setting => return Err(error),
                Err(error @ Error::Refused(_)) if error.failure().retry_after.is_none() && !awaits_credentials => {
                    return Err(error);
                }
                Err(error) => {
                    tracing::warn!(
                        target: "tenure_client::election",
                        election = self.name,
                        %error,
                        "cannot campaign; retrying"
                    );
                    tokio::time::sleep(self.client.transport().random.jitter(self.retry_period)).await;
                }
            }
        }
    }

    fn lease(&self) -> LeaseBuilder {
        let mut lease = self.client.lease(&self.name);
        lease.bid = self.bid;
        lease
            .namespace(&self.namespace)
            .holder(&self.holder)
            .duration(self.duration)
            .data(self.data.as_slice())
            .label("tenure.dev/kind", "election")
            .stop_before(self.duration - self.renew_deadline)
            .renew_every(self.retry_period)
            .guarded(self.guarded)
    }

    /// Observes the election. The watch returns the current state, and then every change.
    ///
    /// # Errors
    /// [`Error::NotApplied`] if no replica responds within the request timeout, and [`Error::Misuse`] if the name is
    /// invalid.
    pub async fn observe(&self) -> Result<LeaderWatch, Error> {
        LeaderWatch::open(self.client.raw_calls().clone(), self.namespace.clone(), self.name.clone()).await
    }

    /// Returns the current leader, or `None` if there is none. The read is linearizable. A leader that has died is
    /// returned until its lease expires. A revoked or quarantined lease has no leader.
    ///
    /// # Errors
    /// The same errors as [`Client::get`], for example if the credentials are wrong or no replica responds.
    pub async fn leader(&self) -> Result<Option<Leader>, Error> {
        match self.client.get(&self.name).namespace(&self.namespace).await {
            Ok(LeaseInfo { state: LeaseState::Held, revoked: false, holder, data, token, .. }) => {
                Ok(Some(Leader { holder, data, token }))
            }
            Err(error) if error.reason() != Some("LEASE_NOT_FOUND") => Err(error),
            _ => Ok(None),
        }
    }

    /// Returns whether this candidate is the leader. It reads the clock and sends no request, so it has the same limits
    /// as [`Term::is_leader`](crate::Term::is_leader).
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.tracker.status(false).state == ElectionState::Leading
    }

    /// Returns the state of this candidate, for metrics and status pages. It reads the clock and sends no request.
    #[must_use]
    pub fn status(&self) -> ElectionStatus {
        self.tracker.status(self.guarded && self.client.transport().guard.is_some_and(Registry::is_guarded))
    }

    /// Checks for work that has outlived its lease, for use in a liveness probe. A standby is healthy, and so is a
    /// candidate that cannot reach the cluster, because a restart would not help. The check reads the clock and sends
    /// no request.
    ///
    /// # Errors
    /// [`StuckLeader`] if work is still running more than `tolerance` after its lease expired, or after
    /// [`RunError::StillRunning`](crate::RunError::StillRunning).
    pub fn check_health(&self, tolerance: Duration) -> Result<(), StuckLeader> {
        self.tracker.check_health(tolerance)
    }
}
