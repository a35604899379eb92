//! Decides whose TLS handshake a port answers next.
//!
//! Clients give up on a handshake after a few seconds. In a long queue, the oldest is always about to, so answering it
//! wastes the CPU that the others lack. The queue is therefore in arrival order only among those that have waited
//! briefly. Older ones follow when there is time for them, the youngest first.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{
    runtime::Handle,
    sync::oneshot,
    time::{Instant, sleep},
};

use crate::base::{
    clock::timer_now,
    queue_delay::{self, QueueDelay},
};

/// The greatest number of new connections of one port whose handshakes are answered at a time.
pub(super) const MAX_HANDSHAKES: usize = 64;
/// The wait after which a handshake goes behind newer ones.
const FRESH: Duration = Duration::from_secs(1);
/// The longest time for which a place stays empty after a handshake, while open connections wait for their turns.
const MAX_REST: Duration = Duration::from_secs(2);
const REST_STEP: Duration = Duration::from_millis(50);

/// The way in which a port does its handshakes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Handshakes {
    /// The runtime that does them. `None`: the one that reads the connection.
    pub(crate) pool: Option<Handle>,
    /// The delay of the open connections, which come first.
    pub(crate) delay: QueueDelay,
}

/// The handshakes of a port that are being answered, or wait for that.
#[derive(Debug, Default)]
pub(super) struct HandshakeQueue {
    state: Mutex<State>,
    delay: QueueDelay,
}

#[derive(Debug, Default)]
struct State {
    taken: usize,
    arrivals: u64,
    /// The waiters, by the time and the number of their arrival.
    waiting: BTreeMap<(Instant, u64), oneshot::Sender<Place>>,
}

impl State {
    fn take_next(&mut self, now: Instant) -> Option<oneshot::Sender<Place>> {
        let fresh = now.checked_sub(FRESH).and_then(|since| self.waiting.range((since, 0)..).next());
        let next = *fresh.or_else(|| self.waiting.last_key_value())?.0;
        self.waiting.remove(&next)
    }
}

/// The right to answer a handshake. Dropping it passes it on.
#[derive(Debug)]
pub(super) struct Place(Option<Arc<HandshakeQueue>>);

impl HandshakeQueue {
    pub(super) fn new(delay: QueueDelay) -> Arc<Self> {
        Arc::new(Self { state: Mutex::default(), delay })
    }

    /// Tells whether a handshake that arrives now has to wait.
    pub(super) fn is_full(&self) -> bool {
        self.state.lock().taken == MAX_HANDSHAKES
    }

    /// Waits for a place. The queue has at most one entry for each connection of its port.
    pub(super) async fn enter(self: Arc<Self>) -> Place {
        let (sender, place) = oneshot::channel();
        let key = {
            let mut state = self.state.lock();
            if state.taken < MAX_HANDSHAKES {
                state.taken += 1;
                return Place(Some(Arc::clone(&self)));
            }
            state.arrivals += 1;
            let key = (timer_now(), state.arrivals);
            state.waiting.insert(key, sender);
            key
        };
        let _entry = std::mem::DropGuard::new(key, |key| drop(self.state.lock().waiting.remove(&key)));
        place.await.expect("a waiter leaves the queue only with a place")
    }
}

impl Place {
    /// Passes the place on once the open connections have caught up.
    pub(super) fn finish(self) {
        let Some(delay) = self.0.as_ref().map(|queue| queue.delay.clone()) else { return };
        if delay.current() >= queue_delay::HIGH {
            tokio::spawn(tokio::time::timeout(MAX_REST, async move {
                while delay.current() >= queue_delay::HIGH {
                    sleep(REST_STEP).await;
                }
                drop(self);
            }));
        }
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let Some(queue) = self.0.take() else { return };
        loop {
            let mut state = queue.state.lock();
            let Some(waiter) = state.take_next(timer_now()) else {
                state.taken -= 1;
                return;
            };
            drop(state);
            match waiter.send(Self(Some(Arc::clone(&queue)))) {
                Ok(()) => return,
                // This loop passes it on, so its own drop must not.
                Err(mut unwanted) => unwanted.0 = None,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt as _, future::join_all, poll};

    use super::*;

    async fn full(delay: Duration) -> (Arc<HandshakeQueue>, Vec<Place>) {
        let queue = HandshakeQueue::new(QueueDelay::fixed(delay));
        let places = join_all((0..MAX_HANDSHAKES).map(|_| Arc::clone(&queue).enter())).await;
        (queue, places)
    }

    #[tokio::test(start_paused = true)]
    async fn fresh_handshakes_come_in_order_and_old_ones_afterwards() {
        let (queue, mut places) = full(Duration::ZERO).await;
        let order = Arc::new(Mutex::new(Vec::new()));
        for (number, pause_ms) in [(0, 1_000), (1, 1_000), (2, 100), (3, 100)] {
            let (queue, order) = (Arc::clone(&queue), Arc::clone(&order));
            tokio::spawn(queue.enter().map(move |_place| order.lock().push(number)));
            sleep(Duration::from_millis(pause_ms)).await;
        }
        places.pop();
        sleep(REST_STEP).await;
        assert_eq!(*order.lock(), [2, 3, 1, 0]);
        assert!(!queue.is_full());
    }

    #[tokio::test]
    async fn waiter_that_leaves_keeps_neither_its_entry_nor_a_place() {
        let (queue, mut places) = full(Duration::ZERO).await;
        let mut waiters = [(); 2].map(|()| Box::pin(Arc::clone(&queue).enter()));
        for waiter in &mut waiters {
            assert!(poll!(waiter).is_pending());
        }
        places.pop();
        drop(waiters);
        assert!(queue.state.lock().waiting.is_empty() && !queue.is_full());
    }

    #[tokio::test(start_paused = true)]
    async fn handshakes_slow_down_while_open_connections_wait() {
        for (delay, rest) in [(Duration::ZERO, Duration::ZERO), (queue_delay::HIGH, MAX_REST)] {
            let (queue, mut places) = full(delay).await;
            let start = timer_now();
            places.pop().expect("a place").finish();
            queue.enter().await;
            assert_eq!(timer_now() - start, rest);
        }
    }
}
