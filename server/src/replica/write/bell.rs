//! Wakes the task that drains a queue, once for all commands of a round of the clients' connections.
//!
//! To wake Raft's thread takes a system call, and a follower would then forward each command in a message of its own.
//! Routine commands do not wake it at all during a pause, which begins when some of them were drained.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering},
    },
    time::Duration,
};

use tokio::{sync::Notify, time::sleep};

/// The number of consecutive useless pauses after which pauses are suspended. A single one may be chance.
const MAX_USELESS_PAUSES: u32 = 3;
/// The time for which pauses are then suspended, before one more is tried.
const SUSPENSION: Duration = Duration::from_secs(1);

/// A signal for one waiting task. A ring that nobody waits for is kept.
#[derive(Debug, Default)]
pub(super) struct Bell {
    rung: Notify,
    /// Set while a task is about to ring.
    is_due: AtomicBool,
    is_paused: AtomicBool,
    /// Set by each routine command that arrives during a pause.
    has_arrival: AtomicBool,
    useless_pauses: AtomicU32,
    is_suspended: AtomicBool,
}

impl Bell {
    pub(super) fn ring(&self) {
        self.rung.notify_one();
    }

    /// Rings when the tasks that are ready on this runtime have had their turn.
    pub(super) fn ring_after_this_round(self: &Arc<Self>) {
        if !self.is_due.swap(true, Ordering::AcqRel) {
            let due = Due(Arc::clone(self));
            tokio::spawn(async move { drop(due) });
        }
    }

    /// Begins a pause, unless there is one or pauses are suspended, and rings at its end.
    pub(super) fn pause(self: &Arc<Self>, time: Duration) {
        if !self.is_suspended.load(Ordering::Relaxed) && !self.is_paused.swap(true, Ordering::SeqCst) {
            tokio::spawn(Arc::clone(self).run_pause(time));
        }
    }

    /// Independent holders arrive throughout a pause. A client that renews its leases sequentially arrives at the start
    /// and then waits for the response. So a pause without an arrival in its second half has only delayed such clients.
    async fn run_pause(self: Arc<Self>, time: Duration) {
        sleep(time / 2).await;
        self.has_arrival.store(false, Ordering::Relaxed);
        sleep(time / 2).await;
        let was_useful = self.has_arrival.load(Ordering::Relaxed);
        let useless = if was_useful { 0 } else { self.useless_pauses.load(Ordering::Relaxed).saturating_add(1) };
        let suspends = useless >= MAX_USELESS_PAUSES;
        self.useless_pauses.store(useless, Ordering::Relaxed);
        self.is_suspended.store(suspends, Ordering::Relaxed);
        self.is_paused.store(false, Ordering::SeqCst);
        self.ring();
        if suspends {
            sleep(SUSPENSION).await;
            self.is_suspended.store(false, Ordering::Relaxed);
        }
    }

    pub(super) fn note_arrival(&self) {
        self.has_arrival.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_paused(&self) -> bool {
        self.is_paused.load(Ordering::SeqCst)
    }

    pub(super) async fn wait(&self) {
        self.rung.notified().await;
    }
}

/// Rings when it is dropped, so also if its runtime has ended.
struct Due(Arc<Bell>);

impl Drop for Due {
    fn drop(&mut self) {
        self.0.is_due.swap(false, Ordering::AcqRel);
        self.0.ring();
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn each_round_rings_at_its_end() {
        let bell = Arc::new(Bell::default());
        for _ in 0..2 {
            bell.ring_after_this_round();
            bell.ring_after_this_round();
            assert!(bell.wait().now_or_never().is_none());
            bell.wait().await;
            assert!(bell.wait().now_or_never().is_none());
        }
    }

    #[test]
    fn runtime_that_ends_rings_too() {
        let (bell, runtime) = (Arc::new(Bell::default()), tokio::runtime::Builder::new_current_thread().build());
        let runtime = runtime.unwrap();
        {
            let _inside = runtime.enter();
            bell.ring_after_this_round();
        }
        drop(runtime);
        assert!(bell.wait().now_or_never().is_some());
    }
}
