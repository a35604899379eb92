//! Readiness: whether clients may be sent to this replica. gRPC health and `/readyz` give the same answer.
//!
//! A replica is ready when it has recovered its state from disk, knows a raft leader, and has passed its last probe of
//! what a call needs, and while all its runtimes run. It is never ready again once it shuts down, or the cluster has
//! removed it.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{sync::watch, time::sleep};

use crate::{
    base::{
        clock::timer_now,
        pause::PauseDetector,
        pulse::{BEAT_INTERVAL, Pulses},
    },
    cluster::consensus::{LeadershipWatch, RaftLeadership, Stall},
};

/// The time between two probes.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// The same after a probe that has failed, which has taken long itself.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// The time after a change of raft leader in which checks leave the CPU to the writes that have waited for it.
pub(super) const WRITES_FIRST: Duration = Duration::from_millis(20);
/// The silence of one runtime after which the replica is not ready.
const UNREADY_SILENCE: Duration = Duration::from_secs(3);
/// The silence of one runtime after which the replica asks to be restarted. No overload delays a timer for so long.
const FATAL_SILENCE: Duration = Duration::from_secs(20);

/// Tells whether this replica is ready, and announces changes. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Readiness {
    /// The obstacle to being ready. `None`: the replica is ready.
    obstacle: watch::Sender<Option<&'static str>>,
    /// The running time at the last probe that has passed.
    served_at: Arc<Mutex<Duration>>,
    pauses: PauseDetector,
    pulses: Arc<Mutex<Pulses>>,
}

const SHUTTING_DOWN: &str = "shutting down";
pub(crate) const FROZEN: &str = "a thread of this replica does not respond: restart the replica";
const REMOVED: &str = "removed from the cluster";

impl Readiness {
    /// Makes the readiness of a replica that is still recovering.
    pub(crate) fn new() -> Self {
        Self {
            obstacle: watch::Sender::new(Some("recovering")),
            served_at: Arc::default(),
            pauses: PauseDetector::default(),
            pulses: Arc::default(),
        }
    }

    /// Sets the source of [`Self::unserved_for`].
    pub(crate) fn timed_by(self, pauses: PauseDetector) -> Self {
        Self { pauses, ..self }
    }

    /// Makes readiness and liveness depend on so many runtimes, each of which must run [`Self::confirm`].
    pub(crate) fn confirmed_by(self, runtimes: usize) -> Self {
        *self.pulses.lock() = Pulses::new(runtimes);
        self
    }

    /// Confirms that the runtime with this index runs, and ends readiness if another one does not. Never returns.
    pub(crate) async fn confirm(self, runtime: usize) {
        let mut was_alive = true;
        loop {
            self.pulses.lock().beat(runtime);
            if self.is_alive() != was_alive {
                was_alive = !was_alive;
                // Watches of gRPC health report liveness too.
                self.obstacle.send_modify(|_| ());
            }
            if self.has_frozen_runtime() && self.is_ready() {
                tracing::warn!(why = FROZEN, "this replica is not ready");
                self.set(Some(FROZEN));
            }
            sleep(BEAT_INTERVAL).await;
        }
    }

    pub(crate) fn has_frozen_runtime(&self) -> bool {
        self.pulses.lock().longest_silence() >= UNREADY_SILENCE
    }

    /// Tells whether liveness probes pass.
    pub(crate) fn is_alive(&self) -> bool {
        self.pulses.lock().longest_silence() < FATAL_SILENCE
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.obstacle.borrow().is_none()
    }

    /// Returns the time for which this replica has run since it started, or last found that it can serve.
    pub(crate) fn unserved_for(&self) -> Duration {
        self.running_time().saturating_sub(*self.served_at.lock())
    }

    /// Pauses are excluded. Replicas that were paused together would otherwise reject a raft leader that works.
    fn running_time(&self) -> Duration {
        let now = timer_now();
        if tenure_lease::bug!("bug_pause_counts_as_unserved") {
            return self.pauses.running(now) + self.pauses.paused(now);
        }
        self.pauses.running(now)
    }

    pub(crate) fn is_shutting_down(&self) -> bool {
        self.obstacle() == Some(SHUTTING_DOWN)
    }

    /// Tells whether the replica will never be ready again.
    pub(crate) fn has_ended(&self) -> bool {
        self.is_shutting_down() || self.obstacle() == Some(REMOVED)
    }

    /// Returns a few words on what keeps the replica from being ready. `None`: it is ready.
    pub(crate) fn obstacle(&self) -> Option<&'static str> {
        *self.obstacle.borrow()
    }

    /// Returns a receiver of the obstacle and its changes.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Option<&'static str>> {
        self.obstacle.subscribe()
    }

    /// Ends readiness for good, because the replica shuts down.
    pub(crate) fn set_shutting_down(&self) {
        self.obstacle.send_replace(Some(SHUTTING_DOWN));
    }

    /// Ends readiness for good, because the cluster has removed the replica.
    pub(crate) fn set_removed(&self) {
        self.set(Some(REMOVED));
    }

    /// Changes the obstacle, unless readiness has ended for good.
    fn set(&self, new: Option<&'static str>) {
        self.obstacle.send_if_modified(|obstacle| {
            let changes = *obstacle != new && ![Some(SHUTTING_DOWN), Some(REMOVED)].contains(obstacle);
            if changes {
                *obstacle = new;
            }
            changes
        });
    }

    /// Makes the replica ready whenever it knows a raft leader and `probe` passes. Call this only after recovery; it
    /// ends when `leadership` is closed.
    pub(crate) async fn follow<F>(&self, mut leadership: LeadershipWatch, probe: impl Fn() -> F)
    where
        F: Future<Output = Result<(), &'static str>>,
    {
        loop {
            let RaftLeadership { raft_leader, stall, .. } = *leadership.current();
            if raft_leader.is_none() {
                self.set(Some(match stall {
                    None => "no Raft leader is known",
                    Some(Stall::NoQuorum) => {
                        "no Raft leader is known: this replica was elected, but cannot reach a quorum"
                    }
                    Some(Stall::HungDisk) => "no Raft leader is known: the disk of this replica is unresponsive",
                }));
            }
            tokio::select! {
                biased;
                changed = leadership.wait_for(|now| (now.raft_leader, now.stall) != (raft_leader, stall)) => {
                    if changed.is_err() {
                        return;
                    }
                }
                () = self.keep_probing(&probe), if raft_leader.is_some() => {}
            }
        }
    }

    async fn keep_probing<F: Future<Output = Result<(), &'static str>>>(&self, probe: &impl Fn() -> F) {
        sleep(WRITES_FIRST).await;
        loop {
            let obstacle = probe().await.err();
            match obstacle {
                None => *self.served_at.lock() = self.running_time(),
                Some(why) if self.is_ready() => tracing::warn!(why, "this replica is not ready"),
                Some(_) => {}
            }
            self.set(obstacle);
            sleep(if obstacle.is_none() { PROBE_INTERVAL } else { RETRY_DELAY }).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn led_by(raft_leader: Option<u64>) -> Arc<RaftLeadership> {
        Arc::new(RaftLeadership { raft_leader, ..RaftLeadership::default() })
    }

    #[tokio::test]
    async fn ready_means_recovered_and_led_and_neither_removed_nor_shutting_down() {
        let readiness = Readiness::new();
        assert_eq!(readiness.obstacle(), Some("recovering"));
        let (leadership, known) = LeadershipWatch::channel();
        let following = tokio::spawn({
            let readiness = readiness.clone();
            async move { readiness.follow(known, || std::future::ready(Ok(()))).await }
        });
        let mut obstacle = readiness.subscribe();
        obstacle.wait_for(|obstacle| *obstacle == Some("no Raft leader is known")).await.expect("followed");
        leadership.send_replace(led_by(Some(2)));
        obstacle.wait_for(Option::is_none).await.expect("followed");
        leadership.send_replace(led_by(None));
        obstacle.wait_for(Option::is_some).await.expect("followed");
        readiness.set_removed();
        leadership.send_replace(led_by(Some(3)));
        assert_eq!(readiness.obstacle(), Some(REMOVED));
        readiness.set_shutting_down();
        readiness.set_removed();
        leadership.send_replace(led_by(Some(1)));
        drop(leadership);
        following.await.expect("ends with its source");
        assert_eq!(readiness.obstacle(), Some(SHUTTING_DOWN));
    }

    #[tokio::test(start_paused = true)]
    async fn replica_with_a_raft_leader_is_ready_only_while_its_probes_pass() {
        let readiness = Readiness::new();
        let (leadership, known) = LeadershipWatch::channel();
        leadership.send_replace(led_by(Some(2)));
        let result = Mutex::new(Ok(()));
        let checks = async {
            for next in [Ok(()), Err("cut off"), Ok(())] {
                *result.lock() = next;
                sleep(2 * PROBE_INTERVAL).await;
                assert_eq!(readiness.obstacle(), next.err());
            }
        };
        tokio::select! {
            () = readiness.follow(known, || std::future::ready(*result.lock())) => unreachable!(),
            () = checks => {}
        }
    }

    #[tokio::test(start_paused = true)]
    async fn time_without_serving_leaves_out_a_pause_and_ends_with_a_probe() {
        let readiness = Readiness::new();
        let (leadership, known) = LeadershipWatch::channel();
        let checks = async {
            sleep(Duration::from_secs(1)).await;
            assert_eq!(readiness.unserved_for(), Duration::from_secs(1));
            // No timer fires during this jump, as in a process that is stopped.
            tokio::time::advance(Duration::from_secs(60)).await;
            sleep(Duration::from_millis(100)).await;
            assert!((1_100..=1_400).contains(&readiness.unserved_for().as_millis()));
            leadership.send_replace(led_by(Some(2)));
            sleep(2 * WRITES_FIRST).await;
            assert_eq!(readiness.unserved_for(), WRITES_FIRST);
        };
        tokio::select! {
            () = readiness.pauses.clone().run() => unreachable!(),
            () = readiness.follow(known, || std::future::ready(Ok(()))) => unreachable!(),
            () = checks => {}
        }
    }
}
