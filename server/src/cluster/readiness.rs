//! Readiness: whether clients may be sent to this replica. gRPC health and `/readyz` give the same answer.
//!
//! A replica is ready when it has recovered its state from disk and knows a raft leader. It is never ready again once
//! it shuts down, or the cluster has removed it.

use tokio::sync::watch;

use crate::cluster::consensus::RaftLeadership;

/// Tells whether this replica is ready, and announces changes. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Readiness {
    /// The obstacle to being ready. `None`: the replica is ready.
    obstacle: watch::Sender<Option<&'static str>>,
}

const SHUTTING_DOWN: &str = "shutting down";
const REMOVED: &str = "removed from the cluster";

impl Readiness {
    /// Makes the readiness of a replica that is still recovering.
    pub(crate) fn new() -> Self {
        Self { obstacle: watch::Sender::new(Some("recovering")) }
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.obstacle.borrow().is_none()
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

    /// Makes the replica ready whenever it knows a raft leader, and not ready whenever it knows none. Call this only
    /// after recovery; it ends when `leadership` is closed.
    pub(crate) async fn follow(&self, mut leadership: watch::Receiver<RaftLeadership>) {
        loop {
            let knows_leader = leadership.borrow_and_update().raft_leader.is_some();
            self.set((!knows_leader).then_some("no raft leader is known"));
            if leadership.changed().await.is_err() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn ready_means_recovered_and_led_and_neither_removed_nor_shutting_down() {
        let readiness = Readiness::new();
        assert_eq!(readiness.obstacle(), Some("recovering"));
        let leadership = watch::Sender::new(RaftLeadership::default());
        let following = tokio::spawn({
            let (readiness, leadership) = (readiness.clone(), leadership.subscribe());
            async move { readiness.follow(leadership).await }
        });
        let mut obstacle = readiness.subscribe();
        obstacle.wait_for(|obstacle| *obstacle == Some("no raft leader is known")).await.expect("followed");
        leadership.send_modify(|known| known.raft_leader = Some(2));
        obstacle.wait_for(Option::is_none).await.expect("followed");
        leadership.send_modify(|known| known.raft_leader = None);
        obstacle.wait_for(Option::is_some).await.expect("followed");
        readiness.set_removed();
        leadership.send_modify(|known| known.raft_leader = Some(3));
        assert_eq!(readiness.obstacle(), Some(REMOVED));
        readiness.set_shutting_down();
        readiness.set_removed();
        leadership.send_modify(|known| known.raft_leader = Some(1));
        drop(leadership);
        following.await.expect("ends with its source");
        assert_eq!(readiness.obstacle(), Some(SHUTTING_DOWN));
    }
}
