//! Notices the death of a long-lived task. A replica without one of its parts looks healthy and does no work, so it
//! must exit.

use std::{
    panic::{AssertUnwindSafe, resume_unwind},
    sync::Arc,
    time::Duration,
};

use futures::{FutureExt as _, future::BoxFuture};
use tokio::{sync::SetOnce, time::timeout};
use tokio_util::sync::CancellationToken;

/// The time between the return of a task and its report. Tasks also return because Raft has stopped, whose own error
/// says more, or a moment before their token is cancelled.
const REPORT_DELAY: Duration = Duration::from_secs(2);

/// Keeps the cause of the first death among its tasks. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Supervisor(Arc<SetOnce<String>>);

impl Supervisor {
    /// Runs a task that must neither panic, nor return before `until` is cancelled.
    pub(crate) async fn supervise(self, name: &'static str, until: CancellationToken, task: BoxFuture<'static, ()>) {
        self.report_panic(name, task).await;
        if timeout(REPORT_DELAY, until.cancelled()).await.is_err() {
            let _ = self.0.set(format!("the task {name:?} has ended unexpectedly"));
        }
    }

    /// Runs a task that may return at any time, but must not panic.
    pub(crate) async fn report_panic<T>(&self, name: &'static str, task: BoxFuture<'static, T>) -> T {
        AssertUnwindSafe(task).catch_unwind().await.unwrap_or_else(|panic| {
            let formatted = panic.downcast_ref::<String>().map(String::as_str);
            let message = formatted.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no message");
            let _ = self.0.set(format!("the task {name:?} has panicked: {message}"));
            resume_unwind(panic)
        })
    }

    /// Waits until a task has died, and returns the cause.
    pub(crate) async fn failed(&self) -> String {
        format!("{}. This is a bug: restart the replica, and report it with this log", self.0.wait().await)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn cause(until: CancellationToken, task: BoxFuture<'static, ()>) -> Option<String> {
        let supervisor = Supervisor::default();
        tokio::spawn(supervisor.clone().supervise("part", until, task));
        timeout(10 * REPORT_DELAY, supervisor.failed()).await.ok()
    }

    #[tokio::test(start_paused = true)]
    async fn panic_and_early_return_are_reported_and_a_requested_end_is_not() {
        let until = CancellationToken::new();
        let panicked = cause(until.clone(), async { panic!("on purpose") }.boxed()).await.unwrap();
        assert!(panicked.starts_with("the task \"part\" has panicked: on purpose"), "{panicked}");
        assert!(cause(until.clone(), async {}.boxed()).await.unwrap().contains("has ended unexpectedly"));
        until.cancel();
        assert_eq!(cause(until, async {}.boxed()).await, None);
    }
}
