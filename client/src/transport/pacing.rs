//! Paces the TLS handshakes of all clients on a runtime.
//!
//! A new connection passes through the runtime's queue many times. If thousands start together, they all finish late,
//! and their hedges add more handshakes. So only a few start in each pass through the queue. The others wait in
//! arrival order, which for leases of one duration is the order of their deadlines.

use std::{
    future::poll_fn,
    sync::{Arc, LazyLock},
    task::Poll,
};

use tokio::sync::Semaphore;
use tokio_util::task::AbortOnDropHandle;

use crate::base::per_runtime::PerRuntime;

/// The number of turns at a time. With fewer, an application whose own tasks make each pass slow would reconnect late.
const CONCURRENT_TURNS: usize = 8;

/// Each runtime has its own permits, so that a blocked one delays no other.
static TURNS: LazyLock<PerRuntime<Arc<Semaphore>>> = LazyLock::new(PerRuntime::default);

/// Waits until a handshake may start. No permit is held during I/O, so a frozen or distant replica delays nobody.
pub(crate) async fn handshake_turn() {
    let turns = TURNS.get_or_make(|| Arc::new(Semaphore::new(CONCURRENT_TURNS)));
    // After a call is cancelled, its channel keeps this future but stops polling it. So only a task may hold a permit.
    let turn = tokio::spawn(async move {
        let _turn = turns.acquire().await;
        requeue().await;
    });
    let _ = AbortOnDropHandle::new(turn).await;
}

/// Moves this task to the back of the queue. tokio's `yield_now` would put it where no other worker can steal it, so an
/// application task that blocks this worker could stop all new connections.
async fn requeue() {
    let mut is_requeued = false;
    poll_fn(|context| {
        if std::mem::replace(&mut is_requeued, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

#[cfg(test)]
mod tests {
    use std::{
        sync::atomic::{AtomicUsize, Ordering},
        time::Duration,
    };

    use tokio::{runtime::Builder, task::JoinSet, time::timeout};

    use super::*;

    #[tokio::test]
    async fn earlier_handshakes_finish_before_much_later_ones_start() {
        let running = Arc::new(AtomicUsize::new(0));
        let handshake = async |running: Arc<AtomicUsize>| {
            handshake_turn().await;
            running.fetch_add(1, Ordering::Relaxed);
            for _ in 0..10 {
                requeue().await;
            }
            running.fetch_sub(1, Ordering::Relaxed)
        };
        let crowd = JoinSet::from_iter((0..1_000).map(|_| handshake(Arc::clone(&running))));
        let most = crowd.join_all().await.into_iter().max().unwrap();
        assert!(most < 100, "{most} ran at once");
    }

    #[tokio::test]
    async fn busy_runtime_starts_several_handshakes_in_each_pass() {
        let crowd = tokio::spawn(JoinSet::from_iter((0..1_000).map(|_| handshake_turn())).join_all());
        let application = tokio::spawn(async move {
            let mut passes = 0;
            while !crowd.is_finished() {
                passes += 1;
                requeue().await;
            }
            passes
        });
        let passes = application.await.unwrap();
        assert!(passes < 500, "it took {passes} passes");
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn requeued_task_escapes_a_blocked_worker() {
        let connect = tokio::spawn(async {
            let (done, is_done) = std::sync::mpsc::channel();
            // This worker runs the new task as soon as this one yields.
            let blocker = tokio::spawn(async move { is_done.recv_timeout(Duration::from_secs(30)) });
            requeue().await;
            let _ = done.send(());
            blocker.await.unwrap()
        });
        assert_eq!(connect.await.unwrap(), Ok(()));
    }

    #[tokio::test]
    async fn connection_that_is_no_longer_polled_delays_no_other() {
        let mut abandoned = Box::pin(handshake_turn());
        assert!(poll_fn(|context| Poll::Ready(abandoned.as_mut().poll(context))).await.is_pending());
        assert!(timeout(Duration::from_secs(30), handshake_turn()).await.is_ok());
    }

    #[test]
    fn stalled_runtime_delays_no_other() {
        let [stalled, working] = [(); 2].map(|()| Builder::new_current_thread().enable_time().build().unwrap());
        for _ in 0..1_000 {
            stalled.spawn(handshake_turn());
        }
        stalled.block_on(tokio::task::yield_now());
        assert!(working.block_on(async { timeout(Duration::from_secs(30), handshake_turn()).await }).is_ok());
    }
}
