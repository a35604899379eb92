//! Futures that proceed together, and whose outputs are taken in their order.
//!
//! A `FuturesOrdered` alone would do, but it allocates for each future, and wakes its task once more after it has polled
//! all of them. Most streams have one future at a time, which is polled directly here.

use std::{
    collections::VecDeque,
    task::{Context, Poll},
};

use futures::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesOrdered};

/// A queue of futures. Its fields are in the order of the queue.
pub(super) struct InOrder<T> {
    first: Option<BoxFuture<'static, T>>,
    /// The outputs of futures that have ended before the first one.
    early: VecDeque<T>,
    later: FuturesOrdered<BoxFuture<'static, T>>,
}

impl<T> InOrder<T> {
    pub(super) fn new() -> Self {
        Self { first: None, early: VecDeque::new(), later: FuturesOrdered::new() }
    }

    pub(super) fn len(&self) -> usize {
        usize::from(self.first.is_some()) + self.early.len() + self.later.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(super) fn push_back(&mut self, future: BoxFuture<'static, T>) {
        if self.is_empty() { self.first = Some(future) } else { self.later.push_back(future) }
    }

    /// Returns the next output, or `None` if the queue is empty.
    pub(super) fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<T>> {
        let Some(first) = &mut self.first else {
            return match self.early.pop_front() {
                Some(output) => Poll::Ready(Some(output)),
                None => self.later.poll_next_unpin(cx),
            };
        };
        if let Poll::Ready(output) = first.poll_unpin(cx) {
            self.first = None;
            return Poll::Ready(Some(output));
        }
        while !self.later.is_empty()
            && let Poll::Ready(Some(output)) = self.later.poll_next_unpin(cx)
        {
            self.early.push_back(output);
        }
        Poll::Pending
    }
}
