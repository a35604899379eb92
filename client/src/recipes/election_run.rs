//! Runs a leader's work: starts it after the election, stops it in time, and ends the term.
//!
//! **Invariant**: the lease is released only after the work's task has ended, and a shutdown is never swallowed.

use std::{
    future::{Future, poll_fn},
    panic::{AssertUnwindSafe, RefUnwindSafe, UnwindSafe},
    pin::{Pin, pin},
    sync::{Arc, Weak},
    task::Poll,
    time::Duration,
};

use crate::{
    base::{
        clock::Readings,
        error::Error,
        info::{EndReason, HoldResult},
    },
    held::{cancellation::Cancellation, hold::LostReason, lease::Lease},
    recipes::{
        election::LeaderElection,
        election_status::RunningWork,
        leader_watch::{Leader, LeaderWatch},
        leadership::{Leadership, Term},
    },
};

/// The time for an aborted task to end. An aborted task ends at its next await: at once, unless it blocks.
const ABORT_TIMEOUT: Duration = Duration::from_secs(1);
/// The interval of the check for blocking steps that have outlived their work.
const STEP_CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// The result of the work of [`LeaderElection::run_until`]. The operator `?` converts most errors into it.
pub type WorkResult = Result<(), Box<dyn std::error::Error + Send + Sync>>;

impl LeaderElection {
    /// Campaigns and leads until `shutdown` completes. It spawns `work` for each [`Term`], and campaigns again after a
    /// loss or a yield. The work must return when its term is [cancelled](Term::cancelled), and is otherwise aborted as
    /// in [`run`](Self::run). The next campaign also waits for its [blocking steps](Term::spawn_blocking).
    ///
    /// It returns `Ok` after a shutdown, and if the work returns `Ok` without being cancelled. Either way the lease is
    /// released once the work has returned. After a panic or an abort it is left to expire instead, unless
    /// [`release_on_panic`](crate::ElectionBuilder::release_on_panic) is set.
    ///
    /// # Errors
    /// [`RunError::Work`] if the work fails while this process leads; the lease is then released as failed. A failure
    /// after a loss or a request to yield is only logged. Otherwise the errors of [`run`](Self::run).
    pub async fn run_until<Work>(
        &self,
        shutdown: impl IntoFuture<Output = ()>,
        mut work: impl FnMut(Term) -> Work,
    ) -> Result<(), RunError>
    where
        Work: Future<Output = WorkResult> + Send + 'static,
    {
        let mut shutdown = Shutdown(Some(Box::pin(shutdown.into_future())));
        let release_on_panic = self.release_on_panic.unwrap_or(false);
        let mut last_work = Weak::new();
        loop {
            let campaign = async {
                end_of(&last_work).await;
                self.campaign().await
            };
            let leadership = tokio::select! {
                biased;
                () = shutdown.requested() => break,
                elected = campaign => elected.map_err(RunError::Campaign)?,
            };
            last_work = Arc::downgrade(&leadership.running);
            let outcome = self.run_term(leadership, &mut work, &mut shutdown, std::future::pending(), release_on_panic);
            let RunOutcome::Lost(reason) = outcome.await? else { break };
            tracing::warn!(target: "tenure_client::election", election = self.name, %reason, "no longer the leader");
        }
        tokio::time::timeout(ABORT_TIMEOUT, end_of(&last_work)).await.map_err(|_| RunError::StillRunning)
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
    /// future too; the lease runs out all the same, and [`Cancellation::is_cancelled`] reads the clock.
    ///
    /// A lease that was lost for want of renewals is released in the background once the work has ended, so that the
    /// next campaign does not wait behind it.
    ///
    /// After a request to yield, the work has the whole drain time to end, and the outcome is [`RunOutcome::Lost`] with
    /// [`LostReason::Yielded`]. So a program that runs again after a loss also queues again after a yield.
    ///
    /// If `cancel` has completed, the outcome is [`RunOutcome::Cancelled`] even after a loss, so a loop around this call
    /// always ends. [`run_until`](Self::run_until) is such a loop.
    ///
    /// **By default a panic releases the lease at once**, although threads and tasks that the work has started may still
    /// run. Set [`release_on_panic`](crate::ElectionBuilder::release_on_panic) to `false` if there are any.
    ///
    /// A panic is the failure of the hold. Work that returns while it leads ends such failures with a success.
    ///
    /// Dropping the future tells the work to stop, and aborts it.
    ///
    /// # Errors
    /// [`RunError::Panicked`] if a callback panicked; [`RunError::StillRunning`] if the work could not be stopped;
    /// [`RunError::Campaign`] with the errors of [`LeaderElection::campaign`].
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
        let mut shutdown = Shutdown(Some(Box::pin(cancel.into_future())));
        let mut leaders = NewLeaders { election: self, watch: None, token: 0 };
        let mut observer = pin!(async {
            loop {
                let leader = leaders.next().await;
                if let Err(panicked) = catch_panic(|| on_new_leader(&leader)) {
                    return panicked;
                }
            }
        });
        let leadership = tokio::select! {
            biased;
            () = shutdown.requested() => return Ok(RunOutcome::Cancelled),
            elected = self.campaign() => elected.map_err(RunError::Campaign)?,
            panicked = &mut observer => return Err(panicked),
        };
        let start = |term: Term| {
            let work = on_started(term.stop.clone(), term.token());
            async move {
                work.await;
                Ok(())
            }
        };
        let release_on_panic = self.release_on_panic.unwrap_or(true);
        let outcome = self.run_term(leadership, start, &mut shutdown, observer, release_on_panic).await;
        let outcome = catch_panic(on_stopped).and(outcome)?;
        Ok(if shutdown.is_requested().await { RunOutcome::Cancelled } else { outcome })
    }

    /// Runs the work of one term, and then ends the term. `observer` completes only if its callback panics.
    async fn run_term<Work>(
        &self,
        leadership: Leadership,
        start: impl FnOnce(Term) -> Work,
        shutdown: &mut Shutdown<impl Future<Output = ()>>,
        observer: impl Future<Output = RunError>,
        release_on_panic: bool,
    ) -> Result<RunOutcome, RunError>
    where
        Work: Future<Output = WorkResult> + Send + 'static,
    {
        let Leadership { lease, running } = leadership;
        let mut guard = TermGuard { lease: Arc::new(lease.releasing_after_loss(false)), releases_after_loss: true };
        let lease = &guard.lease;
        let stop = lease.cancellation();
        let mut has_returned = false;
        let steps = Arc::downgrade(&running);
        let term = Term { lease: Arc::clone(lease), stop: stop.clone(), running: steps.clone() };
        let outcome = match catch_panic(|| start(term)) {
            Ok(work) => {
                let task = tokio::spawn(async move {
                    let _running = running;
                    work.await
                });
                let mut work = WorkTask { task, stop, has_returned: false, aborts_at_revocation: release_on_panic };
                let outcome = self.supervise(lease, &mut work, shutdown, observer).await;
                // A blocking step that the work has not awaited is still running.
                has_returned = work.has_returned && steps.strong_count() == 0;
                outcome
            }
            Err(panicked) => Err(panicked),
        };
        match &outcome {
            Err(RunError::Panicked(_)) if lease.is_held() => lease.set_result(HoldResult::failure(0, "panic")),
            // The text of the error may contain secrets.
            Err(RunError::Work(_)) => lease.set_result(HoldResult::failure(0, "error")),
            _ => {}
        }
        if matches!(outcome, Err(RunError::StillRunning)) {
            guard.releases_after_loss = false;
        } else if has_returned || release_on_panic {
            self.resign(lease).await;
        }
        outcome
    }

    async fn resign(&self, lease: &Lease) {
        if lease.hold().is_given_up() {
            // The program hears of the loss now, and not when the outage is over.
            lease.release_in_background();
        } else if lease.lost_reason().is_none_or(|reason| reason.is_preempted())
            && let Err(error) = lease.release().await
        {
            tracing::warn!(target: "tenure_client::election", election = self.name, %error, "cannot resign; the lease runs out by itself");
        }
    }

    /// Returns the time that work which was told to stop at `since` has until it is aborted, or until it is given up.
    fn grace(&self, lease: &Lease, work: &WorkTask, since: Readings, aborted: bool, lost: bool) -> Duration {
        let (until_deadline, clock) = (lease.remaining(), &self.client.transport().clock);
        let is_revoked = matches!(lease.lost_reason(), Some(LostReason::Ended { reason: EndReason::Revoked }));
        match (aborted, lost) {
            // A successor may have started already, so an abort cannot prevent an overlap, but would skip the cleanup.
            (false, true) if is_revoked && !work.aborts_at_revocation => {
                (self.duration - self.renew_deadline).saturating_sub(clock.readings().elapsed_max(since))
            }
            (false, false) => self.renew_deadline.saturating_sub(clock.readings().elapsed_max(since)),
            // The last tenth of the time to stop is kept for the abort.
            (false, true) => until_deadline.saturating_sub((self.duration - self.renew_deadline) / 10),
            (true, false) => ABORT_TIMEOUT,
            (true, true) => until_deadline.clamp(ABORT_TIMEOUT / 10, ABORT_TIMEOUT),
        }
    }

    /// Waits until the work has ended, and makes it end when the leadership does.
    async fn supervise(
        &self,
        lease: &Lease,
        work: &mut WorkTask,
        shutdown: &mut Shutdown<impl Future<Output = ()>>,
        observer: impl Future<Output = RunError>,
    ) -> Result<RunOutcome, RunError> {
        let mut observer = pin!(observer);
        let clock = &self.client.transport().clock;
        let mut outcome = Ok(RunOutcome::WorkEnded);
        // The time at which the work was told to stop. A yield does not count: the loss at its end bounds the work.
        let mut stopped: Option<Readings> = None;
        let (mut lost, mut aborted, mut yields) = (false, false, false);
        loop {
            let grace = stopped.map(|since| self.grace(lease, work, since, aborted, lost));
            tokio::select! {
                biased;
                ended = &mut work.task => {
                    work.has_returned = ended.is_ok();
                    return self.conclude(lease, ended, outcome);
                }
                () = shutdown.requested(), if stopped.is_none() => {
                    stopped = Some(clock.readings());
                    outcome = Ok(RunOutcome::Cancelled);
                    work.stop.fire();
                }
                reason = lease.lost(), if !lost => {
                    lost = true;
                    stopped.get_or_insert_with(|| clock.readings());
                    outcome = outcome.map(|_| RunOutcome::Lost(reason));
                }
                () = lease.yield_requested(), if !yields && stopped.is_none() => {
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
                panicked = &mut observer, if outcome.is_ok() => {
                    // The work is stopped as after `cancel`, but the panic is the outcome.
                    outcome = Err(panicked);
                    stopped.get_or_insert_with(|| clock.readings());
                    work.stop.fire();
                }
            }
        }
    }

    /// Combines the end of the work's task with what has happened while it ran.
    fn conclude(
        &self,
        lease: &Lease,
        ended: Result<WorkResult, tokio::task::JoinError>,
        outcome: Result<RunOutcome, RunError>,
    ) -> Result<RunOutcome, RunError> {
        // Work that obeys `stop` may end before its supervisor has heard of the loss.
        let outcome = outcome.map(|outcome| lease.lost_reason().map_or(outcome, RunOutcome::Lost));
        match ended {
            Ok(Ok(())) => lease.note_success(),
            // The end of the term has probably caused this error, and must not end the candidacy.
            Ok(Err(error)) if matches!(outcome, Ok(RunOutcome::Lost(_))) => {
                tracing::warn!(target: "tenure_client::election", election = self.name, %error, "the cancelled work failed");
            }
            Ok(Err(error)) => return Err(RunError::Work(error)),
            Err(error) if error.is_panic() => return Err(panicked(error.into_panic().as_ref())),
            Err(_aborted) => {}
        }
        outcome
    }
}

/// Waits until the work of a term and all its blocking steps have ended.
async fn end_of(work: &Weak<RunningWork>) {
    while work.strong_count() > 0 {
        tokio::time::sleep(STEP_CHECK_INTERVAL).await;
    }
}

/// The application's shutdown future, or `None` once it has completed.
struct Shutdown<F>(Option<Pin<Box<F>>>);

impl<F: Future<Output = ()>> Shutdown<F> {
    async fn requested(&mut self) {
        if let Some(future) = &mut self.0 {
            future.await;
            self.0 = None;
        }
    }

    async fn is_requested(&mut self) -> bool {
        poll_fn(|context| Poll::Ready(pin!(self.requested()).poll(context).is_ready())).await
    }
}

/// Stops the renewals when a term ends, even if the application keeps a clone of the [`Term`].
struct TermGuard {
    lease: Arc<Lease>,
    releases_after_loss: bool,
}

impl Drop for TermGuard {
    fn drop(&mut self) {
        self.lease.abandon(self.releases_after_loss);
    }
}

/// The task of the work. Dropping it stops and aborts the work.
struct WorkTask {
    task: tokio::task::JoinHandle<WorkResult>,
    stop: Cancellation,
    /// Set once the work has ended without a panic or an abort.
    has_returned: bool,
    /// Set if work whose lease was revoked is aborted without its usual time to stop.
    aborts_at_revocation: bool,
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

/// The reason why [`LeaderElection::run`] or [`LeaderElection::run_until`] failed.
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
    /// The work of [`LeaderElection::run_until`] returned this error while this process was the leader.
    #[error("the leader's work failed: {0}")]
    Work(Box<dyn std::error::Error + Send + Sync>),
}

// The boxed error would take these traits away from the type.
impl UnwindSafe for RunError {}
impl RefUnwindSafe for RunError {}
