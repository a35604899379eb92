//! Handles `tenure cluster init`, the explicit request to bootstrap a cluster.
//!
//! The initial members poll each other while they are empty (`founding.rs`). A replica that is handling the request says
//! so in its responses, and the member that is due to bootstrap the cluster then does so. Concurrent requests to
//! different replicas therefore create one cluster.
//!
//! **Invariant**: the request is stored nowhere, and ends with its call. It cannot bootstrap a second cluster later.

use std::{
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::timeout;

use super::{Members, MembershipError};

/// The longest wait for the other initial members and for the first election.
const INIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The state that calls share with the task that waits for the bootstrap.
#[derive(Debug, Default)]
pub(super) struct InitState {
    /// The number of calls in progress.
    calls: AtomicUsize,
    /// What prevented the bootstrap at the last poll.
    pub(super) obstacle: Mutex<Option<String>>,
}

/// Counts a call until it is dropped.
struct Call<'a>(&'a InitState);

impl<'a> Call<'a> {
    fn begin(state: &'a InitState) -> Self {
        state.calls.fetch_add(1, Ordering::Relaxed);
        Self(state)
    }
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        self.0.calls.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Members {
    /// Bootstraps the cluster. Returns false if this replica already belongs to one.
    pub(crate) async fn init(&self, call_timeout: Duration) -> Result<bool, MembershipError> {
        let own_id = self.consensus.node_id();
        let mut leadership = self.consensus.leadership();
        if !leadership.current().nodes.is_empty() {
            return Ok(false);
        }
        if self.stays_learner || !self.configured.iter().any(|(id, _)| *id == own_id) {
            return Err(MembershipError::Refused(format!(
                "node {own_id} is not an initial member. To bootstrap a cluster, list all of its voters in [[members]] \
                 on each of them, and restart them. To join an existing cluster, use `tenure cluster add-member`"
            )));
        }
        let _call = Call::begin(&self.init);
        let patience = call_timeout.min(INIT_TIMEOUT);
        // The outcome is read from the membership below, which exists before the first election has ended.
        let _ = timeout(patience, leadership.wait_for(|now| now.raft_leader.is_some())).await;
        if !leadership.current().nodes.is_empty() {
            return Ok(true);
        }
        Err(match self.init.obstacle.lock().clone() {
            Some(obstacle) => MembershipError::Refused(format!("cannot bootstrap the cluster: {obstacle}")),
            None => MembershipError::OutcomeUnknown(format!(
                "the cluster has not formed within {patience:?}. Check that all initial members have the same \
                 [[members]] and can connect to each other, and repeat the command"
            )),
        })
    }

    /// Tells whether a call of [`Self::init`] is in progress.
    pub(crate) fn is_init_requested(&self) -> bool {
        self.init.calls.load(Ordering::Relaxed) > 0
    }
}
