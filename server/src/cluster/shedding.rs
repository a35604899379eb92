//! Decides when a replica that cannot serve sends its clients away (docs/decisions/shedding.md).
//!
//! Readiness keeps new clients away, and ends in every election. Shedding also ends the streams of connected clients,
//! so it begins only when an unready replica has failed one more, patient probe.

use std::time::Duration;

use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use super::readiness::Readiness;

/// The time for which a watch lasts that resumes at a shedding replica.
pub(crate) const STALE_WATCH_TIME: Duration = Duration::from_secs(1);
/// The time that a replica has to become ready after its start, before the first probe. It is short because a replica
/// that restarts without its data never becomes ready, and candidates behind a load balancer stay until it sheds them.
const STARTUP_GRACE: Duration = Duration::from_secs(2);
/// The pause after a probe that an unready replica has passed.
const PROBE_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Starting,
    Serving,
    Shedding,
}

/// Tells whether this replica sheds its clients. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Shedding {
    state: watch::Sender<State>,
    /// It changes before the state does, and on another thread. A ready replica must reject nothing.
    readiness: Readiness,
}

impl Shedding {
    pub(crate) fn new(readiness: Readiness) -> Self {
        Self { state: watch::Sender::new(State::Starting), readiness }
    }

    pub(crate) fn is_on(&self) -> bool {
        *self.state.borrow() == State::Shedding && !self.readiness.is_ready()
    }

    /// Tells whether this replica has lost contact with a quorum, or has had none yet.
    pub(crate) fn is_stale(&self) -> bool {
        *self.state.borrow() != State::Serving && !self.readiness.is_ready()
    }

    /// Waits until this replica sheds its clients.
    pub(crate) async fn begun(&self) {
        // The sender lives in `self`.
        let _ = self.state.subscribe().wait_for(|state| *state == State::Shedding && !self.readiness.is_ready()).await;
    }

    /// Follows readiness, and never returns. `probe` must take several seconds to fail.
    pub(crate) async fn follow<F: Future<Output = bool>>(&self, probe: impl Fn() -> F) {
        let _ = timeout(STARTUP_GRACE, self.until_ready(true)).await;
        loop {
            let can_serve = tokio::select! {
                biased;
                () = self.until_ready(true) => true,
                has_passed = probe() => has_passed,
            };
            if can_serve {
                self.set(State::Serving);
                sleep(PROBE_INTERVAL).await;
                self.until_ready(false).await;
            } else {
                self.set(State::Shedding);
            }
        }
    }

    async fn until_ready(&self, is_ready: bool) {
        let _ = self.readiness.subscribe().wait_for(|obstacle| obstacle.is_none() == is_ready).await;
    }

    fn set(&self, new: State) {
        let old = *self.state.borrow();
        if old == new {
            return;
        }
        self.state.send_replace(new);
        if new == State::Shedding {
            tracing::warn!(
                why = self.readiness.obstacle(),
                "this replica cannot serve requests, and is disconnecting its clients"
            );
        } else if old == State::Shedding {
            tracing::info!("this replica accepts clients again");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, future::ready, sync::Arc};

    use super::*;
    use crate::cluster::consensus::{LeadershipWatch, RaftLeadership};

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn only_a_lasting_failure_sheds_clients() {
        let readiness = Readiness::new();
        let shedding = Shedding::new(readiness.clone());
        let (leadership, known) = LeadershipWatch::channel();
        let passes = Cell::new(false);
        let probe = || async {
            sleep(5 * SECOND).await;
            passes.get()
        };
        let sheds_within = async |seconds: u32, raft_leader| {
            leadership.send_replace(Arc::new(RaftLeadership { raft_leader, ..RaftLeadership::default() }));
            sleep(SECOND / 10).await;
            timeout(seconds * SECOND, shedding.begun()).await.is_ok()
        };
        let checks = async {
            assert!(!sheds_within(6, None).await && shedding.is_stale(), "a slow start");
            assert!(sheds_within(1, None).await, "an empty replica");
            assert!(!sheds_within(60, Some(1)).await && !shedding.is_stale());
            assert!(!sheds_within(4, None).await && !shedding.is_stale(), "an election");
            assert!(!sheds_within(60, Some(2)).await);
            assert!(sheds_within(5, None).await && shedding.is_on() && shedding.is_stale(), "a partition");
            assert!(!sheds_within(60, Some(2)).await && !shedding.is_on());
            passes.set(true);
            assert!(!sheds_within(60, None).await, "a replica that is only slow");
        };
        tokio::select! {
            () = readiness.follow(known, || ready(Ok(()))) => unreachable!(),
            () = shedding.follow(probe) => unreachable!(),
            () = checks => {}
        }
    }
}
