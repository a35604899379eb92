//! Coalesces concurrent requests for the same work: it is done once for all of them.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use tokio::sync::Mutex;

/// Does one piece of work at a time, each for all callers that had come before it began. So no caller gets a result
/// that is older than its request, and any number of callers costs no more than one that asks again and again.
#[derive(Debug)]
pub(super) struct SingleFlight<T> {
    begun: AtomicU64,
    /// The last result, with the number of the piece of work that it came from.
    last: Arc<Mutex<Option<(u64, T)>>>,
}

impl<T> Default for SingleFlight<T> {
    fn default() -> Self {
        Self { begun: AtomicU64::new(0), last: Arc::default() }
    }
}

impl<T: Clone + Send + 'static> SingleFlight<T> {
    /// Returns the result of `work`, or of the same work that another caller brought. `None` means that the runtime is
    /// shutting down.
    pub(super) async fn get(&self, work: impl Future<Output = T> + Send + 'static) -> Option<T> {
        let begun_before = self.begun.load(Ordering::SeqCst);
        let mut last = Arc::clone(&self.last).lock_owned().await;
        if let Some((number, result)) = &*last
            && *number > begun_before
        {
            return Some(result.clone());
        }
        let number = self.begun.fetch_add(1, Ordering::SeqCst) + 1;
        // The work has a task of its own: if its caller goes away, the next caller takes the result.
        let work = tokio::spawn(async move {
            let result = work.await;
            *last = Some((number, result.clone()));
            result
        });
        work.await.ok()
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;
    use tokio::sync::Notify;

    use super::*;

    #[tokio::test]
    async fn concurrent_callers_cost_two_rounds_and_none_gets_an_old_result() {
        let (flight, done, go) = (SingleFlight::default(), Arc::new(AtomicU64::new(0)), Arc::new(Notify::new()));
        let work = || {
            let (done, go) = (Arc::clone(&done), Arc::clone(&go));
            async move {
                go.notified().await;
                done.fetch_add(1, Ordering::SeqCst) + 1
            }
        };
        let mut first = Box::pin(flight.get(work()));
        assert!(futures::poll!(&mut first).is_pending());
        let mut others = Box::pin(join_all((0..50).map(|_| flight.get(work()))));
        assert!(futures::poll!(&mut others).is_pending());
        // The caller that brought the work may go away.
        drop(first);
        go.notify_one();
        while done.load(Ordering::SeqCst) == 0 {
            tokio::task::yield_now().await;
        }
        go.notify_one();
        assert_eq!(others.await, vec![Some(2); 50], "the first round began before they came");
    }
}
