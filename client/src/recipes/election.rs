//! Leader election: one of many processes leads, and the others wait in the queue of the cluster.
//!
//! **Invariant**: a leadership always has a live token and a deadline, and work under it is told to stop before that
//! deadline.

use std::{future::Future, panic::AssertUnwindSafe, pin::Pin, time::Duration};

use crate::{
    base::{cause::Cause, clock::Readings, error::Error, info::HoldResult, setters::setters},
    calls::{
        client::Client,
        lease_builder::{DEFAULT_NAMESPACE, LeaseBuilder},
    },
    held::{attempt::Step, cancellation::Cancellation, hold::LostReason, lease::Lease},
    raw::bid::Bid,
    recipes::leader_watch::{Leader, LeaderWatch},
};

const DEFAULT_DURATION: Duration = Duration::from_secs(15);
/// The factor by which the renew deadline must exceed the retry period, so that one slow renewal does not end the
/// leadership. It is that of client-go.
const RETRY_FACTOR: f64 = 1.2;
/// The time for an aborted task to end. An aborted task ends at its next await: at once, unless it blocks.
const ABORT_TIMEOUT: Duration = Duration::from_secs(1);

/// The settings of a candidate; made by [`Client::election`]. The defaults are those of client-go.
#[derive(Clone, Debug)]
#[must_use = "nothing happens before `campaign` or `build`"]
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
}

impl Client {
    /// Prepares a candidate in the election of this name. The election is the lease of the same name, and its holder is
    /// the elected leader. A campaign that creates the lease gives it the label `tenure.dev/kind=election`.
    ///
    /// End with [`campaign`](ElectionBuilder::campaign) to wait until this process leads, or with
    /// [`build`](ElectionBuilder::build) to campaign again and again, to run callbacks or to watch who leads.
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
        }
    }
}

impl ElectionBuilder {
    setters! {
        /// Sets the namespace. Default: `default`.
        namespace(namespace: impl Into<String>) => namespace = namespace.into();
        /// Sets the name of this candidate, 1 to 256 bytes. No two processes may have the same. Default:
        /// [`Client::unique_holder`].
        holder(holder: impl Into<String>) => holder = Some(holder.into());
        /// Sets how long the others wait when the elected leader dies. If it is set alone, renew deadline and retry
        /// period follow in proportion. Default: 15 s.
        duration(duration: Duration) => duration = duration;
        /// Sets the data that the elected leader publishes, such as its address; at most 4 KiB. Others see it in
        /// [`Leader::data`]. Default: none.
        data(data: impl Into<Vec<u8>>) => data = data.into();
        /// Sets how long to lead without a successful renewal. From then until the end of the duration, the work has
        /// time to stop. Default: two thirds of the duration (10 s).
        renew_deadline(deadline: Duration) => renew_deadline = Some(deadline);
        /// Sets the longest time between renewals, and the pause after the cluster refused a campaign. Default: 2/15 of
        /// the duration (2 s).
        retry_period(period: Duration) => retry_period = Some(period);
        /// Sets the rank among the candidates that wait; the highest is elected first. Default: 0.
        priority(priority: i64) => bid.priority = priority;
        /// Asks the elected leader to yield once this candidate has waited so long, if it is the first in the queue and
        /// the elected leader has a lower priority and has named a [`drain`](Self::drain) time. Default: never.
        preempt_after(wait: Duration) => bid.preempt_after = Some(wait);
        /// Agrees to yield to a candidate of higher priority, and names the time that this one needs to step down.
        /// Default: only [`Client::request_yield`] makes it yield.
        drain(time: Duration) => bid.drain = Some(time);
    }

    /// Waits until this process leads. Dropping the future withdraws the candidate.
    ///
    /// # Errors
    /// The errors of [`ElectionBuilder::build`] and [`LeaderElection::campaign`].
    pub async fn campaign(self) -> Result<Leadership, Error> {
        self.build()?.campaign().await
    }

    /// Checks the settings, and makes the candidate. Sends nothing.
    ///
    /// # Errors
    /// [`Error::Misuse`] unless duration > renew deadline > 1.2 × retry period > 0, neither the name nor the holder is
    /// empty, and neither `drain` nor `preempt_after` is above 24 h.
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
                "renew_deadline ({renew_deadline:?}) must be greater than 1.2 × retry_period ({retry_period:?}), and that than zero"
            ));
        }
        self.bid.check("election", false)?;
        let holder = self.holder.unwrap_or_else(|| self.client.unique_holder());
        let Self { client, namespace, name, data, duration, bid, .. } = self;
        Ok(LeaderElection { client, namespace, name, holder, data, duration, renew_deadline, retry_period, bid })
    }
}

/// A candidate in an election; made by [`ElectionBuilder::build`]. Clones are the same candidate, so campaign with one
/// of them only.
#[derive(Clone, Debug)]
pub struct LeaderElection {
    client: Client,
    namespace: String,
    name: String,
    holder: String,
    data: Vec<u8>,
    duration: Duration,
    renew_deadline: Duration,
    retry_period: Duration,
    bid: Bid,
}

impl LeaderElection {
    /// Returns the name of this candidate.
    #[must_use]
    pub fn holder(&self) -> &str {
        &self.holder
    }

    /// Waits in the queue of the cluster until this process leads. The candidate does not poll: it is granted the lease
    /// in the same change that ends the hold before. When its replica dies, the candidate keeps its place and goes on
    /// through another one. While no replica answers at all, it logs warnings and goes on trying.
    ///
    /// Dropping the future withdraws the candidate.
    ///
    /// # Errors
    /// [`Error::Misuse`], and [`Error::Refused`] for a reason that waiting does not cure, such as a full namespace.
    pub async fn campaign(&self) -> Result<Leadership, Error> {
        let mut attempt = self.lease().wait_forever().begin()?;
        loop {
            match attempt.next().await {
                Ok(Step::Held(lease)) => return Ok(Leadership { lease: lease.releasing_after_loss(true) }),
                Ok(Step::Queued { position, .. }) => {
                    tracing::debug!(target: "tenure_client::election", election = self.name, position, "in the queue")
                }
                // An attempt that waits for ever is not denied.
                Ok(Step::Denied(_)) => {}
                // A proxy without a route answers so for a while.
                Err(error @ Error::Misuse(_)) if !error.failure().wrong_setting => return Err(error),
                Err(error @ Error::Refused(_)) if error.failure().retry_after.is_none() => return Err(error),
                Err(error) => {
                    tracing::warn!(target: "tenure_client::election", election = self.name, %error, "cannot campaign; trying again");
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
    }

    /// Watches who leads: first the present state, then every change.
    ///
    /// # Errors
    /// [`Error::NotApplied`] if no replica answered within the request timeout, [`Error::Misuse`] for a wrong name.
    pub async fn observe(&self) -> Result<LeaderWatch, Error> {
        LeaderWatch::open(self.client.raw_calls().clone(), self.namespace.clone(), self.name.clone()).await
    }

    /// Campaigns, and leads once, with callbacks as in client-go's `LeaderElector.Run`:
    ///
    /// - `on_started(stop, token)` is spawned when this process is elected. It must end when `stop` fires: when the
    ///   leadership is lost (before anybody else may lead), when it is asked to yield, and when `cancel` completes.
    ///   When it ends, the leadership is resigned, so that no process leads without working.
    /// - `on_stopped()` is called after that, once, and only if this candidate led.
    /// - `on_new_leader(leader)` is called for each new elected leader. If that is this candidate, the call may come
    ///   before `on_started`.
    ///
    /// `cancel` is any future that completes when the candidate is to stop. The lease is renewed while `on_started`
    /// winds down, and released as soon as it has ended. Work that has not ended within the renew deadline after `stop`
    /// fired, or by the deadline of a lost lease, is aborted at its next await. If it never reaches one, the lease is
    /// left to run out, and the error is [`RunError::StillRunning`]. On a current-thread runtime such work stops this
    /// future too; the lease runs out all the same, and [`Leadership::is_leader`] reads the clock.
    ///
    /// A lease that was lost for want of renewals is released in the background once the work has ended, so that the
    /// next campaign does not wait behind it.
    ///
    /// After a request to yield, the work has the whole drain time to end, and the outcome is [`RunOutcome::Lost`] with
    /// [`LostReason::Yielded`]. So a program that runs again after a loss also queues again after a yield.
    ///
    /// A panic is the failure of the hold. Work that returns while it leads ends such failures with a success.
    ///
    /// Dropping the future tells the work to stop, and aborts it.
    ///
    /// # Errors
    /// [`RunError::Panicked`] if a callback panicked, after which the lease is released; [`RunError::StillRunning`] if
    /// the work could not be stopped; [`RunError::Campaign`] with the errors of [`LeaderElection::campaign`].
    pub async fn run<Work>(
        &self,
        cancel: impl IntoFuture<Output = ()>,
        on_started: impl FnOnce(Cancellation, u64) -> Work,
        on_stopped: impl FnOnce(),
        mut on_new_leader: impl FnMut(&Leader),
    ) -> Result<RunOutcome, RunError>
    where
        Work: Future<Output = ()> + Send + 'static,
    {
        let mut cancel = std::pin::pin!(cancel.into_future());
        let mut leaders = NewLeaders { election: self, watch: None, token: 0 };
        let mut campaign = std::pin::pin!(self.campaign());
        let leadership = loop {
            tokio::select! {
                biased;
                () = &mut cancel => return Ok(RunOutcome::Cancelled),
                elected = &mut campaign => break elected.map_err(RunError::Campaign)?,
                leader = leaders.next() => catch_panic(|| on_new_leader(&leader))?,
            }
        };
        let stop = leadership.lease.cancellation();
        let outcome = match catch_panic(|| on_started(stop.clone(), leadership.token())) {
            Ok(work) => {
                let work = WorkTask { task: tokio::spawn(work), stop: stop.clone() };
                self.lead(cancel, &leadership, work, &mut leaders, &mut on_new_leader).await
            }
            Err(panicked) => Err(panicked),
        };
        if matches!(outcome, Err(RunError::Panicked(_))) && leadership.is_leader() {
            leadership.lease.set_result(HoldResult::failure(0, "panic"));
        }
        if matches!(outcome, Err(RunError::StillRunning)) {
            drop(leadership.lease.releasing_after_loss(false));
        } else if leadership.lease.hold().is_given_up() {
            // The program hears of the loss now, and not when the outage is over.
            leadership.lease.release_in_background();
        } else if leadership.lease.lost_reason().is_none_or(|reason| reason.is_preempted())
            && let Err(error) = leadership.resign().await
        {
            tracing::warn!(target: "tenure_client::election", election = self.name, %error, "cannot resign; the lease runs out by itself");
        }
        catch_panic(on_stopped).and(outcome)
    }

    /// Returns the time that work which was told to stop at `since` has until it is aborted, or until it is given up.
    fn grace(&self, leadership: &Leadership, since: Readings, aborted: bool, lost: bool) -> Duration {
        let (until_deadline, clock) = (leadership.lease.remaining(), &self.client.transport().clock);
        match (aborted, lost) {
            (false, false) => self.renew_deadline.saturating_sub(clock.readings().elapsed_max(since)),
            // The last tenth of the time to stop is kept for the abort.
            (false, true) => until_deadline.saturating_sub((self.duration - self.renew_deadline) / 10),
            (true, false) => ABORT_TIMEOUT,
            (true, true) => until_deadline.clamp(ABORT_TIMEOUT / 10, ABORT_TIMEOUT),
        }
    }

    /// Waits until the work has ended, and makes it end when the leadership does.
    async fn lead(
        &self,
        mut cancel: Pin<&mut impl Future<Output = ()>>,
        leadership: &Leadership,
        mut work: WorkTask,
        leaders: &mut NewLeaders<'_>,
        on_new_leader: &mut impl FnMut(&Leader),
    ) -> Result<RunOutcome, RunError> {
        let clock = &self.client.transport().clock;
        let mut outcome = Ok(RunOutcome::WorkEnded);
        // The time at which the work was told to stop. A yield does not count: the loss at its end bounds the work.
        let mut stopped: Option<Readings> = None;
        let (mut lost, mut aborted, mut yields) = (false, false, false);
        loop {
            let grace = stopped.map(|since| self.grace(leadership, since, aborted, lost));
            tokio::select! {
                biased;
                ended = &mut work.task => return match ended {
                    Err(error) if error.is_panic() => Err(panicked(error.into_panic().as_ref())),
                    // Work that obeys `stop` may end before this loop has heard of the loss.
                    _ if !leadership.is_leader() => {
                        let reason = leadership.lease.lost_reason().unwrap_or(LostReason::NotRenewed(None));
                        outcome.map(|_| RunOutcome::Lost(reason))
                    }
                    Ok(()) => {
                        leadership.lease.note_success();
                        outcome
                    }
                    Err(_) => outcome,
                },
                () = &mut cancel, if stopped.is_none() => {
                    stopped = Some(clock.readings());
                    outcome = Ok(RunOutcome::Cancelled);
                    work.stop.fire();
                }
                reason = leadership.lost(), if !lost => {
                    lost = true;
                    stopped.get_or_insert_with(|| clock.readings());
                    outcome = outcome.map(|_| RunOutcome::Lost(reason));
                }
                () = leadership.yield_requested(), if !yields && stopped.is_none() => {
                    yields = true;
                    outcome = Ok(RunOutcome::Lost(LostReason::Yielded));
                    work.stop.fire();
                }
                () = tokio::time::sleep(grace.unwrap_or_default()), if grace.is_some() => {
                    if aborted {
                        return Err(RunError::StillRunning);
                    }
                    aborted = true;
                    work.task.abort();
                }
                leader = leaders.next() => if let Err(panicked) = catch_panic(|| on_new_leader(&leader)) {
                    // The work is stopped as after `cancel`, but the panic is the outcome.
                    outcome = Err(panicked);
                    stopped.get_or_insert_with(|| clock.readings());
                    work.stop.fire();
                }
            }
        }
    }
}

/// The task of `on_started`. Dropping it stops and aborts the work.
struct WorkTask {
    task: tokio::task::JoinHandle<()>,
    stop: Cancellation,
}

impl Drop for WorkTask {
    fn drop(&mut self) {
        self.stop.fire();
        self.task.abort();
    }
}

/// The elected leaders, one after the other. An election goes on if they cannot be watched, so this never fails.
struct NewLeaders<'a> {
    election: &'a LeaderElection,
    watch: Option<LeaderWatch>,
    /// The token that was returned last. New data under it makes no new elected leader.
    token: u64,
}

impl NewLeaders<'_> {
    async fn next(&mut self) -> Leader {
        loop {
            let change = match &mut self.watch {
                Some(watch) => watch.next().await,
                None => match self.election.observe().await {
                    Ok(watch) => {
                        self.watch = Some(watch);
                        continue;
                    }
                    Err(error) => Err(error),
                },
            };
            match change {
                Ok(Some(leader)) if leader.token != self.token => {
                    self.token = leader.token;
                    return leader;
                }
                Ok(_) => {}
                Err(error) => {
                    tracing::debug!(target: "tenure_client::election", %error, "cannot watch the election; trying again");
                    tokio::time::sleep(self.election.retry_period).await;
                }
            }
        }
    }
}

fn catch_panic<T>(callback: impl FnOnce() -> T) -> Result<T, RunError> {
    std::panic::catch_unwind(AssertUnwindSafe(callback)).map_err(|panic| panicked(panic.as_ref()))
}

fn panicked(panic: &(dyn std::any::Any + Send)) -> RunError {
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    let text = text.or_else(|| panic.downcast_ref::<String>().cloned());
    RunError::Panicked(text.unwrap_or_else(|| "without a message".into()))
}

/// The way in which [`LeaderElection::run`] ended.
#[non_exhaustive]
#[derive(Clone, Debug)]
pub enum RunOutcome {
    /// `cancel` completed. The lease was released, if it was held.
    Cancelled,
    /// `on_started` ended by itself. The lease was released.
    WorkEnded,
    /// The lease was lost, or was asked to yield, while `on_started` ran, which has ended since.
    Lost(LostReason),
}

/// The reason why [`LeaderElection::run`] failed.
#[non_exhaustive]
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The candidate was not elected.
    #[error(transparent)]
    Campaign(Error),
    /// A callback panicked with this message.
    #[error("a callback panicked: {0}")]
    Panicked(String),
    /// `on_started` was told to stop, then aborted, and still runs. The only safe thing left is to end the process.
    #[error("the work did not stop when it was told to; end this process before the lease runs out")]
    StillRunning,
}

/// The leadership of this process. It is renewed in the background until it is resigned, lost or dropped.
///
/// Dropping it only stops the renewals: the others wait until the lease runs out. [`Leadership::resign`] hands over at
/// once. One that is dropped after a loss is released when its deadline has passed.
#[derive(Debug)]
#[must_use = "dropping a leadership ends it"]
pub struct Leadership {
    lease: Lease,
}

impl Leadership {
    /// Returns the fencing token. It is larger than those of all elected leaders before.
    #[must_use]
    pub fn token(&self) -> u64 {
        self.lease.token()
    }

    /// Tells whether this process leads, by the clock as it is now. Once false, it stays false. It is false as soon as
    /// no renewal has succeeded for the renew deadline.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.lease.is_held()
    }

    /// Waits until this process does not lead any more, and returns the reason. The future may be dropped at any time.
    pub async fn lost(&self) -> LostReason {
        self.lease.lost().await
    }

    /// Waits until this process hears that it is asked to step down: finish the work, and resign. It leads meanwhile,
    /// as [`Lease::yield_requested`] describes.
    pub async fn yield_requested(&self) {
        self.lease.yield_requested().await;
    }

    /// Returns a signal that fires when the leadership ends, before anybody else leads.
    #[must_use]
    pub fn cancellation(&self) -> Cancellation {
        self.lease.cancellation()
    }

    /// Returns the lease of the election.
    pub fn lease(&self) -> &Lease {
        &self.lease
    }

    /// Publishes other data, at most 4 KiB, which observers see under the same token. The leadership goes on, also
    /// after a failure. A later campaign begins with the data of [`ElectionBuilder::data`] again.
    ///
    /// # Errors
    /// The errors of [`Lease::set_data`].
    pub async fn proclaim(&self, data: &[u8]) -> Result<(), Error> {
        self.lease.set_data(data).await
    }

    /// Hands over to the first candidate in the queue, in one change. Stop the work before. The call may be repeated
    /// after an error.
    ///
    /// # Errors
    /// The errors of [`Lease::release`]; the lease then runs out by itself.
    pub async fn resign(&self) -> Result<(), Error> {
        self.lease.release().await
    }

    /// Hands over to the candidate of this name, or to the first in the queue if that one does not wait.
    ///
    /// # Errors
    /// The errors of [`Lease::release_to`].
    pub async fn resign_to(&self, successor: impl Into<String>) -> Result<(), Error> {
        self.lease.release_to(successor).await
    }
}
