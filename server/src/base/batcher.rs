//! Shares the answer to one question among all callers that wait for it.

use std::mem;

use futures::{StreamExt as _, future::OptionFuture, stream::FuturesUnordered};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use super::overlap::Overlap;

/// Gathers callers into batches, each of which gets one answer.
///
/// **Invariant: a batch holds only callers that came before it was taken.** An answer that was asked for before a read
/// began could lack what was acknowledged in between.
#[derive(Debug)]
pub(crate) struct Batcher<T> {
    waiters: Mutex<Vec<oneshot::Sender<T>>>,
    arrived: Notify,
}

impl<T> Default for Batcher<T> {
    fn default() -> Self {
        Self { waiters: Mutex::default(), arrived: Notify::new() }
    }
}

impl<T: Clone> Batcher<T> {
    /// Waits for the answer to the next batch. A caller gives up by dropping the future.
    pub(crate) async fn wait(&self) -> T {
        let (sender, receiver) = oneshot::channel();
        self.waiters.lock().push(sender);
        self.arrived.notify_one();
        match receiver.await {
            Ok(answer) => answer,
            // Unreachable: a batch without an answer puts its waiters back, and the batcher outlives this borrow.
            Err(_) => std::future::pending().await,
        }
    }

    /// Gives each batch to `answer`, several at a time if `overlap` allows that. Never returns.
    pub(crate) async fn answer_all<'a, F: Future<Output = ()>>(
        &'a self,
        overlap: impl Fn() -> Overlap,
        mut answer: impl FnMut(Batch<'a, T>) -> F,
    ) {
        let (mut under_way, mut pause) = (FuturesUnordered::new(), None);
        loop {
            let Overlap { most, gap } = overlap();
            let may_begin = under_way.is_empty() || (pause.is_none() && under_way.len() < most);
            tokio::select! {
                biased;
                Some(()) = under_way.next() => {}
                batch = self.next_batch(), if may_begin => {
                    under_way.push(answer(batch));
                    pause = (most > 1).then(|| Box::pin(tokio::time::sleep(gap)));
                }
                Some(()) = OptionFuture::from(pause.as_mut()) => pause = None,
            }
        }
    }

    /// Takes all callers that wait, once there is one. Only one task may call this.
    pub(crate) async fn next_batch(&self) -> Batch<'_, T> {
        loop {
            let mut waiters = mem::take(&mut *self.waiters.lock());
            waiters.retain(|waiter| !waiter.is_closed());
            if !waiters.is_empty() {
                return Batch { batcher: self, waiters };
            }
            self.arrived.notified().await;
        }
    }
}

/// Callers that get the same answer. If the batch is dropped without one, the next batch has them.
#[derive(Debug)]
pub(crate) struct Batch<'a, T> {
    batcher: &'a Batcher<T>,
    waiters: Vec<oneshot::Sender<T>>,
}

impl<T: Clone> Batch<'_, T> {
    /// Gives every caller its copy of the answer.
    pub(crate) fn answer(mut self, answer: &T) {
        for waiter in mem::take(&mut self.waiters) {
            // A caller that gave up meanwhile needs no answer.
            let _ = waiter.send(answer.clone());
        }
    }
}

impl<T> Drop for Batch<'_, T> {
    fn drop(&mut self) {
        if !self.waiters.is_empty() {
            self.batcher.waiters.lock().append(&mut self.waiters);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{pin::pin, task::Poll};

    use futures::poll;

    use super::*;

    #[tokio::test]
    async fn answer_is_never_older_than_the_question() {
        let batcher = Batcher::default();
        let (mut early, mut late) = (pin!(batcher.wait()), pin!(batcher.wait()));
        assert!(poll!(&mut early).is_pending());
        let batch = batcher.next_batch().await;
        assert!(poll!(&mut late).is_pending());
        batch.answer(&1);
        assert_eq!((poll!(&mut early), poll!(&mut late)), (Poll::Ready(1), Poll::Pending));
        batcher.next_batch().await.answer(&2);
        assert_eq!(late.await, 2);
    }

    #[tokio::test]
    async fn batch_without_an_answer_is_merged_into_the_next() {
        let batcher = Batcher::default();
        let (mut first, mut second) = (pin!(batcher.wait()), pin!(batcher.wait()));
        assert!(poll!(&mut first).is_pending());
        drop(batcher.next_batch().await);
        assert!(poll!(&mut second).is_pending());
        batcher.next_batch().await.answer(&1);
        assert_eq!((first.await, second.await), (1, 1));
    }

    #[tokio::test(start_paused = true)]
    async fn caller_waits_for_the_batch_before_its_own_only_where_batches_do_not_overlap() {
        let ms = std::time::Duration::from_millis;
        for (round_trip, is_in_time) in [(0, false), (80, true)] {
            let batcher = Batcher::default();
            let answering = batcher.answer_all(
                || Overlap::for_round_trip(ms(round_trip)),
                |batch| async move {
                    tokio::time::sleep(ms(80)).await;
                    batch.answer(&());
                },
            );
            let second = async {
                tokio::time::sleep(ms(1)).await;
                tokio::time::timeout(ms(90), batcher.wait()).await
            };
            tokio::select! {
                () = answering => unreachable!(),
                ((), second) = futures::future::join(batcher.wait(), second) => assert_eq!(second.is_ok(), is_in_time),
            }
        }
    }

    #[tokio::test]
    async fn callers_that_gave_up_make_no_batch() {
        let batcher = Batcher::<u8>::default();
        assert!(poll!(pin!(batcher.wait())).is_pending());
        assert!(poll!(pin!(batcher.next_batch())).is_pending());
    }
}
