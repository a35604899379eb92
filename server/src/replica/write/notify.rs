//! Wakes the task that drains a queue, once for all commands of a round of the clients' connections.
//!
//! To wake Raft's thread takes a system call, and a follower would then forward each command in a message of its own.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use tokio::sync::Notify;

/// A signal for one waiting task. A notification that nobody waits for is kept.
#[derive(Debug, Default)]
pub(super) struct CoalescingNotify {
    inner: Notify,
    /// Set while a task is about to notify.
    is_scheduled: AtomicBool,
}

impl CoalescingNotify {
    pub(super) fn notify(&self) {
        self.inner.notify_one();
    }

    /// Notifies when the tasks that are ready on this runtime have had their turn.
    pub(super) fn notify_after_this_round(self: &Arc<Self>) {
        if !self.is_scheduled.swap(true, Ordering::AcqRel) {
            let guard = NotifyOnDrop(Arc::clone(self));
            tokio::spawn(async move { drop(guard) });
        }
    }

    pub(super) async fn wait(&self) {
        self.inner.notified().await;
    }
}

/// Notifies when it is dropped, so also if its runtime has ended.
struct NotifyOnDrop(Arc<CoalescingNotify>);

impl Drop for NotifyOnDrop {
    fn drop(&mut self) {
        self.0.is_scheduled.swap(false, Ordering::AcqRel);
        self.0.notify();
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn each_round_notifies_at_its_end() {
        let signal = Arc::new(CoalescingNotify::default());
        for _ in 0..2 {
            signal.notify_after_this_round();
            signal.notify_after_this_round();
            assert!(signal.wait().now_or_never().is_none());
            signal.wait().await;
            assert!(signal.wait().now_or_never().is_none());
        }
    }

    #[test]
    fn runtime_that_ends_notifies_too() {
        let signal = Arc::new(CoalescingNotify::default());
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        {
            let _inside = runtime.enter();
            signal.notify_after_this_round();
        }
        drop(runtime);
        assert!(signal.wait().now_or_never().is_some());
    }
}
