//! The signal that tells work to stop.

use std::{
    future::poll_fn,
    panic::{RefUnwindSafe, UnwindSafe},
    pin::pin,
    sync::{Arc, Weak},
    task::Poll,
};

use tokio_util::sync::CancellationToken;

use crate::held::hold::Hold;

/// A signal to stop the work under a lease.
///
/// It fires once and never resets. All clones fire together, so pass one to every task and thread that works under the
/// lease. After a reclaim, another process may hold the lease before the signal fires. Only the
/// [fencing token](crate::Lease::token) protects your resources then.
#[derive(Clone, Debug)]
pub struct Cancellation {
    token: CancellationToken,
    hold: Weak<Hold>,
}

// A panic cannot leave the signal half changed.
impl UnwindSafe for Cancellation {}
impl RefUnwindSafe for Cancellation {}

impl Cancellation {
    /// Makes a signal that fires when the hold ends, and that can fire before that.
    pub(crate) fn of(hold: &Arc<Hold>) -> Self {
        Self { token: hold.ended().child_token(), hold: Arc::downgrade(hold) }
    }

    pub(crate) fn fire(&self) {
        self.token.cancel();
    }

    /// Waits until the signal fires, or returns immediately if it already has. You can drop the future at any time.
    pub async fn cancelled(&self) {
        let mut fired = pin!(self.token.cancelled());
        // After a pause of the process, this future may be polled before any timer fires.
        poll_fn(|context| {
            let _ = fired.as_mut().poll(context);
            if self.is_cancelled() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    /// Returns whether the work must stop. It reads the clock, so it is correct on any thread, even while the runtime
    /// is blocked.
    #[must_use]
    pub fn is_cancelled(&self) -> bool {
        self.hold.upgrade().is_some_and(|hold| hold.reveal_loss().is_some()) || self.token.is_cancelled()
    }
}

#[cfg(test)]
mod tests {
    use std::{
        task::{Context, Waker},
        time::Duration,
    };

    use super::*;
    use crate::{Client, vectors::ManualClock};

    #[test]
    fn clock_alone_fires_the_signal() {
        let queries: [fn(&Cancellation) -> bool; 2] = [Cancellation::is_cancelled, |stop| {
            pin!(stop.cancelled()).poll(&mut Context::from_waker(Waker::noop())).is_ready()
        }];
        for must_stop in queries {
            let terms = Client::builder().endpoints(["a:1"]).build().unwrap().lease("a").terms().unwrap();
            let clock = Arc::new(ManualClock::default());
            let hold = Arc::new(clock.hold(7, terms, Duration::from_secs(15)));
            let stop = Cancellation::of(&hold);
            clock.advance(Duration::from_millis(9_900));
            assert!(!must_stop(&stop));
            clock.advance(Duration::from_millis(100));
            assert!(must_stop(&stop) && hold.ended().is_cancelled());
        }
    }
}
