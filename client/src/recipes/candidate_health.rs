//! Runs a candidate's own health check, and tells when it may campaign and when it must step down.
//!
//! **Invariant**: at most one check runs at a time, and a check that hangs or panics has failed.

use std::{
    fmt,
    future::{Future, pending},
    pin::Pin,
    sync::Arc,
    time::Duration,
};

use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;

type Outcome = Result<(), Box<dyn std::error::Error + Send + Sync>>;
type Check = dyn Fn() -> Pin<Box<dyn Future<Output = Outcome> + Send>> + Send + Sync;

/// The application's function.
#[derive(Clone)]
pub(super) struct CheckFunction(Arc<Check>);

impl CheckFunction {
    pub(super) fn new<F>(check: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Outcome> + Send + 'static,
    {
        Self(Arc::new(move || Box::pin(check())))
    }
}

impl fmt::Debug for CheckFunction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CheckFunction")
    }
}

#[derive(Clone, Debug)]
pub(super) struct HealthCheck {
    pub(super) function: CheckFunction,
    pub(super) interval: Duration,
    pub(super) timeout: Duration,
    /// The number of consecutive failures after which a leader steps down.
    pub(super) failures: u32,
}

/// The results of a candidate's checks. Dropping it stops them. A candidate without a check is always healthy.
pub(super) struct CandidateHealth(Option<Monitor>);

struct Monitor {
    /// The number of consecutive failures, or `None` until the first check has ended.
    failures: watch::Receiver<Option<u32>>,
    leader_limit: u32,
    _task: AbortOnDropHandle<()>,
}

impl CandidateHealth {
    pub(super) fn start(election: &str, check: Option<&HealthCheck>) -> Self {
        Self(check.map(|check| {
            let (report, failures) = watch::channel(None);
            let task = tokio::spawn(check.clone().repeat(election.to_owned(), report));
            Monitor { failures, leader_limit: check.failures, _task: AbortOnDropHandle::new(task) }
        }))
    }

    /// Waits until the latest check has passed.
    pub(super) async fn passed(&self) {
        if let Some(monitor) = &self.0 {
            monitor.wait_for(|failures| failures == 0).await;
        }
    }

    /// Waits until the latest check has failed, which takes a standby out of the queue.
    pub(super) async fn failed(&self) {
        let Some(monitor) = &self.0 else { return pending().await };
        monitor.wait_for(|failures| failures > 0).await;
    }

    /// Waits until so many checks have failed that a leader must step down.
    pub(super) async fn must_step_down(&self) {
        let Some(monitor) = &self.0 else { return pending().await };
        monitor.wait_for(|failures| failures >= monitor.leader_limit).await;
    }
}

impl Monitor {
    async fn wait_for(&self, is_reached: impl Fn(u32) -> bool) {
        // The sender ends only with the runtime.
        if self.failures.clone().wait_for(|failures| failures.is_some_and(&is_reached)).await.is_err() {
            pending().await
        }
    }
}

impl HealthCheck {
    async fn repeat(self, election: String, report: watch::Sender<Option<u32>>) {
        let mut failures = 0_u32;
        let mut late = None;
        loop {
            let outcome = self.check_once(&mut late).await;
            match &outcome {
                Err(error) if failures == 0 => {
                    tracing::warn!(target: "tenure_client::election", election, error, "the health check failed");
                }
                Ok(()) if failures > 0 => {
                    tracing::info!(target: "tenure_client::election", election, "the health check passes again");
                }
                _ => {}
            }
            failures = if outcome.is_ok() { 0 } else { failures.saturating_add(1) };
            report.send_replace(Some(failures));
            sleep(self.interval).await;
        }
    }

    /// `late` is the last check that has timed out. If it blocks its thread, it is still running despite its abort.
    async fn check_once(&self, late: &mut Option<AbortOnDropHandle<Outcome>>) -> Result<(), String> {
        if late.as_ref().is_some_and(|task| !task.is_finished()) {
            return Err("an earlier check is still running".into());
        }
        let function = Arc::clone(&self.function.0);
        let mut task = AbortOnDropHandle::new(tokio::spawn(async move { function().await }));
        match timeout(self.timeout, &mut task).await {
            Ok(Ok(outcome)) => outcome.map_err(|error| error.to_string()),
            Ok(Err(panicked)) => Err(panicked.to_string()),
            Err(_) => {
                task.abort();
                *late = Some(task);
                Err(format!("it took longer than {:?}", self.timeout))
            }
        }
    }
}
