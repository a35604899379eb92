//! Runs the work of one term: tells the [`TermPolicy`] what happens, and carries out its decisions.

use std::{
    future::{Future, poll_fn},
    panic::{AssertUnwindSafe, RefUnwindSafe, UnwindSafe},
    pin::{Pin, pin},
    sync::{Arc, Weak},
    task::Poll,
    time::Duration,
};

use tokio::task::{JoinError, JoinHandle};

use crate::{
    base::{error::Error, info::HoldResult},
    held::{cancellation::Cancellation, lease::Lease, report::StopCause},
    recipes::{
        candidate_health::CandidateHealth,
        election::LeaderElection,
        election_status::RunningWork,
        term::Term,
        term_policy::{Action, Event, Reason, Settings, TermPolicy, Then, WorkEnd},
    },
};

/// The result that the work of [`LeaderElection::run_until`] returns. The `?` operator converts most errors to it.
pub type WorkResult = Result<(), Box<dyn std::error::Error + Send + Sync>>;

/// Supervises the terms of one call of `run_until`.
pub(super) struct Supervisor<'a, F> {
    pub(super) election: &'a LeaderElection,
    pub(super) shutdown: Shutdown<F>,
    pub(super) health: CandidateHealth,
}

/// The policy's last decision about a term, and the error that goes with it.
struct Decision {
    release: bool,
    then: Then,
    reason: Option<Reason>,
    error: Option<RunError>,
}

impl<F: Future<Output = ()>> Supervisor<'_, F> {
    /// Runs the work of one term, ends the term, and returns what follows it.
    pub(super) async fn run_term<Work>(
        &mut self,
        lease: Lease,
        running: Arc<RunningWork>,
        start: impl FnOnce(Term) -> Work,
    ) -> Result<Then, RunError>
    where
        Work: Future<Output = WorkResult> + Send + 'static,
    {
        let mut guard = TermGuard { lease: Arc::new(lease), releases_after_loss: true };
        let lease = &guard.lease;
        let mut work = WorkTask::spawn(lease, running, start);
        let decision = self.supervise(lease, &mut work).await;
        // A blocking step that the work has not awaited must stop too.
        drop(work);
        let reason = match decision.reason {
            None | Some(Reason::Shutdown) => None,
            Some(Reason::Yield) => Some("it was asked to yield".to_owned()),
            Some(Reason::Unhealthy) => Some("its health check failed".to_owned()),
            Some(Reason::Lost) => Some(lease.lost().await.to_string()),
        };
        if let Some(reason) = reason {
            tracing::warn!(
                target: "tenure_client::election",
                election = self.election.name,
                %reason,
                "no longer the leader"
            );
        }
        match &decision.error {
            Some(RunError::Panicked(_)) if lease.is_held() => lease.set_result(HoldResult::failure(0, "panic")),
            // The text of the error may contain secrets.
            Some(RunError::Work(_)) => lease.set_result(HoldResult::failure(0, "error")),
            _ => {}
        }
        if decision.then == Then::StillRunning {
            guard.releases_after_loss = false;
            lease.hold().end_deadline();
        } else if decision.release {
            if let Err(lost) = self.resign(lease).await
                && decision.then != Then::Campaign
            {
                return Err(decision.error.unwrap_or(RunError::Lost(lost)));
            }
        } else {
            lease.report_without_release().await;
        }
        decision.error.map_or(Ok(decision.then), Err)
    }

    async fn supervise(&mut self, lease: &Lease, work: &mut WorkTask) -> Decision {
        let election = self.election;
        let stop_time = election.duration - election.renew_deadline;
        let mut policy = TermPolicy::new(Settings { duration: election.duration, stop_time });
        let clock = &election.client.transport().clock;
        let start = clock.readings();
        let elapsed = || clock.readings().elapsed_max(start);

        let mut loss = pin!(once(async {
            lease.lost().await;
            Event::Lost { remaining: lease.remaining() }
        }));
        let mut shutdown = pin!(once(self.shutdown.requested()));
        let mut unhealthy = pin!(once(self.health.must_step_down()));
        let mut yield_request = pin!(once(lease.yield_requested()));
        let mut work_error = None;
        let mut now = Duration::ZERO;
        loop {
            let timer = policy.timer();
            let event = tokio::select! {
                // Work that reads the clock can end before this task has heard why. So the reasons come first.
                biased;
                event = &mut loss => event,
                () = &mut shutdown => Event::Shutdown,
                () = &mut unhealthy => Event::Unhealthy,
                () = &mut yield_request => Event::Yield,
                joined = &mut work.task => {
                    // The lease may have been lost since the first branch was polled.
                    if lease.lost_reason().is_some() {
                        policy.step(now, Event::Lost { remaining: lease.remaining() });
                    }
                    let (event, error) = work.end_event(joined);
                    work_error = error;
                    event
                }
                () = tokio::time::sleep(timer.unwrap_or_default().saturating_sub(elapsed())), if timer.is_some() => {
                    // A custom clock may be slower than tokio's timers.
                    now = now.max(timer.unwrap_or_default());
                    Event::Timer
                }
            };
            now = now.max(elapsed());
            match policy.step(now, event) {
                Action::None => {}
                Action::Cancel => work.stop.fire(),
                Action::Abort => work.task.abort(),
                Action::End { release, then } => {
                    if matches!(event, Event::Ended { result: WorkEnd::Ok, clean: true }) && work.has_returned {
                        lease.note_success();
                    }
                    if let Some(cause) = stop_cause(policy.reason(), event) {
                        lease.set_stop_cause(cause);
                    }
                    let error = final_error(election, then, work_error);
                    return Decision { release, then, reason: policy.reason(), error };
                }
            }
        }
    }

    /// Fails only if the release reveals a loss.
    async fn resign(&self, lease: &Lease) -> Result<(), Error> {
        if lease.hold().is_given_up() {
            // The program hears of the loss now, and not when the outage is over.
            lease.release_in_background();
        } else if lease.lost_reason().is_none_or(|reason| reason.awaits_release())
            && let Err(error) = lease.release().await
        {
            if error.reason() == Some("HOLD_ENDED") {
                return Err(error);
            }
            tracing::warn!(
                target: "tenure_client::election",
                election = self.election.name,
                %error,
                "cannot resign; the lease is left to expire"
            );
            self.election.tracker.note_error(error);
        }
        Ok(())
    }
}

/// Returns why a term ended with this event, or `None` after a loss, which the lease itself explains.
fn stop_cause(reason: Option<Reason>, last: Event) -> Option<StopCause> {
    Some(match (reason, last) {
        (Some(Reason::Lost), _) => return None,
        (Some(Reason::Shutdown), _) => StopCause::Shutdown,
        (Some(Reason::Unhealthy), _) => StopCause::Unhealthy,
        (Some(Reason::Yield), _) => StopCause::Yielded,
        (None, Event::Ended { result: WorkEnd::Error, .. }) => StopCause::Failed("error".into()),
        (None, Event::Ended { result: WorkEnd::Fatal, .. }) => StopCause::Failed("panic".into()),
        (None, _) => StopCause::Finished,
    })
}

/// Returns the error with which the call fails. Any other error of the work is logged.
fn final_error(election: &LeaderElection, then: Then, work_error: Option<RunError>) -> Option<RunError> {
    match (then, work_error) {
        (Then::StillRunning, _) => Some(RunError::StillRunning),
        (Then::Fail, error) => error,
        (Then::Campaign | Then::Return, Some(error)) => {
            tracing::warn!(
                target: "tenure_client::election",
                election = election.name,
                %error,
                "the cancelled work failed"
            );
            None
        }
        (Then::Campaign | Then::Return, None) => None,
    }
}

/// Wraps a future so that it is pending for ever once it has completed. A `select!` in a loop then takes it only once.
fn once<T>(future: impl Future<Output = T>) -> impl Future<Output = T> {
    let mut future = Some(Box::pin(future));
    poll_fn(move |context| {
        let Some(unfinished) = &mut future else { return Poll::Pending };
        let output = std::task::ready!(unfinished.as_mut().poll(context));
        future = None;
        Poll::Ready(output)
    })
}

/// The application's shutdown future, or `None` once it has completed.
pub(super) struct Shutdown<F>(Option<Pin<Box<F>>>);

impl<F: Future<Output = ()>> Shutdown<F> {
    pub(super) fn new(future: F) -> Self {
        Self(Some(Box::pin(future)))
    }

    pub(super) async fn requested(&mut self) {
        if let Some(future) = &mut self.0 {
            future.await;
            self.0 = None;
        }
    }

    pub(super) async fn is_requested(&mut self) -> bool {
        let mut requested = pin!(self.requested());
        poll_fn(|context| Poll::Ready(requested.as_mut().poll(context).is_ready())).await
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
    /// Its outer error is a panic of the function that makes the work's future.
    task: JoinHandle<Result<WorkResult, RunError>>,
    stop: Cancellation,
    /// Alive while the task or one of its blocking steps runs.
    running: Weak<RunningWork>,
    /// Set once the work has ended without a panic or an abort.
    has_returned: bool,
}

impl WorkTask {
    fn spawn<Work>(lease: &Arc<Lease>, running: Arc<RunningWork>, start: impl FnOnce(Term) -> Work) -> Self
    where
        Work: Future<Output = WorkResult> + Send + 'static,
    {
        running.begin_callback();
        let stop = lease.cancellation();
        let weak = Arc::downgrade(&running);
        let work = catch_panic(|| start(Term { lease: Arc::clone(lease), stop: stop.clone(), running: weak.clone() }));
        let task = tokio::spawn(async move {
            let result = work?.await;
            running.note_return();
            Ok(result)
        });
        Self { task, stop, running: weak, has_returned: false }
    }

    /// Returns the event for the end of the task, and the work's error.
    fn end_event(&mut self, joined: Result<Result<WorkResult, RunError>, JoinError>) -> (Event, Option<RunError>) {
        self.has_returned = matches!(joined, Ok(Ok(_)));
        let clean = self.has_returned && self.running.strong_count() == 0;
        let (result, error) = match joined {
            Ok(Ok(Ok(()))) => (WorkEnd::Ok, None),
            Ok(Ok(Err(error))) => (WorkEnd::Error, Some(RunError::Work(error))),
            Ok(Err(panicked)) => (WorkEnd::Fatal, Some(panicked)),
            Err(error) if error.is_panic() => (WorkEnd::Fatal, Some(panicked(error.into_panic().as_ref()))),
            Err(_aborted) => (WorkEnd::Ok, None),
        };
        (Event::Ended { result, clean }, error)
    }
}

impl Drop for WorkTask {
    fn drop(&mut self) {
        self.stop.fire();
        self.task.abort();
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

/// The reason why [`LeaderElection::run_until`] failed.
#[non_exhaustive]
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The campaign failed with [`Error::Misuse`], or with [`Error::Refused`] for a permanent problem such as a full
    /// namespace.
    #[error(transparent)]
    Campaign(Error),
    /// The work has finished or shut down, but the release has revealed that the lease was lost before. Another leader may have
    /// worked at the same time.
    #[error(transparent)]
    Lost(Error),
    /// The work panicked with this message.
    #[error("the leader's work panicked: {0}")]
    Panicked(String),
    /// The work was cancelled and then aborted, but is still running. The only safe response is to exit the process.
    #[error("the work did not stop when it was cancelled; exit this process before the lease expires")]
    StillRunning,
    /// The work of [`LeaderElection::run_until`] returned this error while this process was the leader.
    #[error("the leader's work failed: {0}")]
    Work(Box<dyn std::error::Error + Send + Sync>),
}

// The boxed error would take these traits away from the type.
impl UnwindSafe for RunError {}
impl RefUnwindSafe for RunError {}
