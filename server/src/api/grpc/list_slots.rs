//! Limits how many lists are worked on at a time: two, at most one for each source address. Waiting lists are queued by
//! source address.
//!
//! A client that asks for many lists therefore waits for its own lists only, and listing takes no more than a part of
//! the processor from Raft and renewals.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::ports::admission::Source;

/// The number of lists that are worked on at a time.
const SLOTS: usize = 2;
/// The greatest number of lists that have a slot or wait for one.
pub(crate) const MAX_LISTS: usize = 1_024;
/// The greatest number of such lists from one source address.
pub(crate) const MAX_LISTS_OF_SOURCE: usize = MAX_LISTS / 8;

/// Hands out the slots in which lists are worked on.
#[derive(Debug)]
pub(super) struct ListSlots {
    free: Arc<Semaphore>,
    queues: Mutex<Queues>,
}

#[derive(Debug, Default)]
struct Queues {
    of_source: BTreeMap<Option<Source>, SourceQueue>,
    waiting: usize,
}

/// The lists of one source address.
#[derive(Debug)]
struct SourceQueue {
    /// Has one permit: only the first list of the queue competes for a slot.
    first: Arc<Semaphore>,
    waiting: usize,
}

/// A limit on the number of lists that has been reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TooManyLists {
    /// The limit of the replica, [`MAX_LISTS`].
    InAll,
    /// The limit of one source address, [`MAX_LISTS_OF_SOURCE`].
    OfSource,
}

/// The right to work on a list. The work keeps it until it is done, even if nobody waits for the result any more.
#[derive(Debug)]
pub(super) struct ListSlot {
    _free: OwnedSemaphorePermit,
    _first: OwnedSemaphorePermit,
    _place: QueuePlace,
}

/// A place in the queue of a source address.
#[derive(Debug)]
struct QueuePlace {
    slots: Arc<ListSlots>,
    source: Option<Source>,
}

impl ListSlots {
    pub(super) fn new() -> Arc<Self> {
        Self::with(SLOTS)
    }

    /// Creates another number of slots.
    pub(super) fn with(slots: usize) -> Arc<Self> {
        Arc::new(Self { free: Arc::new(Semaphore::new(slots)), queues: Mutex::default() })
    }

    /// Waits for a slot. A list that has `begun`, of which the client has a page already, is never refused.
    pub(super) async fn acquire(
        self: &Arc<Self>,
        source: Option<&Source>,
        begun: bool,
    ) -> Result<ListSlot, TooManyLists> {
        let (place, first) = self.enqueue(source, begun)?;
        let first = first.acquire_owned().await.expect("it is never closed");
        let free = Arc::clone(&self.free).acquire_owned().await.expect("it is never closed");
        Ok(ListSlot { _free: free, _first: first, _place: place })
    }

    fn enqueue(
        self: &Arc<Self>,
        source: Option<&Source>,
        begun: bool,
    ) -> Result<(QueuePlace, Arc<Semaphore>), TooManyLists> {
        let source = source.cloned();
        let mut queues = self.queues.lock();
        if !begun && queues.waiting >= MAX_LISTS {
            return Err(TooManyLists::InAll);
        }
        if !begun && queues.of_source.get(&source).is_some_and(|queue| queue.waiting >= MAX_LISTS_OF_SOURCE) {
            return Err(TooManyLists::OfSource);
        }
        queues.waiting += 1;
        let queue = queues
            .of_source
            .entry(source.clone())
            .or_insert_with(|| SourceQueue { first: Arc::new(Semaphore::new(1)), waiting: 0 });
        queue.waiting += 1;
        let first = Arc::clone(&queue.first);
        Ok((QueuePlace { slots: Arc::clone(self), source }, first))
    }
}

impl Drop for QueuePlace {
    fn drop(&mut self) {
        let mut queues = self.slots.queues.lock();
        queues.waiting -= 1;
        if let Some(queue) = queues.of_source.get_mut(&self.source) {
            queue.waiting -= 1;
            if queue.waiting == 0 {
                queues.of_source.remove(&self.source);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    fn source(n: u8) -> Option<Source> {
        Some(Source::of(&format!("10.0.0.{n}:1")))
    }

    #[test]
    fn source_with_many_lists_delays_only_its_own() {
        let slots = ListSlots::new();
        let (one, other) = (source(1), source(2));
        let first = slots.acquire(one.as_ref(), false).now_or_never().expect("both slots are free").expect("few lists");
        let mut second = Box::pin(slots.acquire(one.as_ref(), false));
        assert!(second.as_mut().now_or_never().is_none(), "one slot for each source");
        assert!(slots.acquire(other.as_ref(), false).now_or_never().is_some(), "others do not wait for it");
        drop(first);
        assert!(second.as_mut().now_or_never().is_some());
        drop(second);
        assert!(slots.queues.lock().of_source.is_empty(), "nothing is kept of sources without lists");
    }

    #[test]
    fn lists_are_bounded_by_source_and_in_all() {
        let slots = ListSlots::new();
        let mut waiting = Vec::new();
        let sources: Vec<_> = (0..9).map(source).collect();
        for source in &sources[..8] {
            for _ in 0..MAX_LISTS_OF_SOURCE {
                waiting.push(slots.enqueue(source.as_ref(), false).expect("few lists"));
            }
        }
        waiting.pop();
        assert_eq!(slots.enqueue(sources[0].as_ref(), false).map(drop), Err(TooManyLists::OfSource));
        waiting.push(slots.enqueue(sources[8].as_ref(), false).expect("the last"));
        assert_eq!(slots.enqueue(sources[8].as_ref(), false).map(drop), Err(TooManyLists::InAll));
        assert!(slots.enqueue(sources[0].as_ref(), true).is_ok(), "a list that has begun goes on");
    }
}
