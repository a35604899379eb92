//! Limits log messages about frequent events to one a second.

use std::{
    future::Future as _,
    pin::Pin,
    task::{Context, Waker},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::Sleep;

const LOG_INTERVAL: Duration = Duration::from_secs(1);

/// Decides whether an event is logged. Must be used within a runtime.
#[derive(Debug, Default)]
pub(crate) struct LogThrottle(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    next: Option<Pin<Box<Sleep>>>,
    unlogged: u64,
}

impl LogThrottle {
    /// Counts one event. Returns the number of events since the last message if it is time for another message.
    pub(crate) fn record(&self) -> Option<u64> {
        let mut state = self.0.lock();
        state.unlogged += 1;
        let early = state
            .next
            .as_mut()
            .is_some_and(|next| next.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        if early {
            return None;
        }
        state.next = Some(Box::pin(tokio::time::sleep(LOG_INTERVAL)));
        Some(std::mem::take(&mut state.unlogged))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn frequent_events_are_logged_once_a_second_with_their_number() {
        let throttle = LogThrottle::default();
        assert_eq!(throttle.record(), Some(1));
        for _ in 0..20 {
            assert_eq!(throttle.record(), None);
        }
        tokio::time::sleep(LOG_INTERVAL * 2).await;
        assert_eq!(throttle.record(), Some(21));
    }
}
