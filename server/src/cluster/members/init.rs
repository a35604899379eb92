//! Handles `tenure cluster init`, the explicit request to bootstrap a cluster.
//!
//! The initial members poll each other while they are empty (`founding.rs`). A replica that is handling the request
//! says so in its responses, and the member that is due to bootstrap the cluster then does so. Concurrent requests to
//! different replicas therefore create one cluster.
//!
//! **Invariant**: the request is stored nowhere, and ends with its call. It cannot bootstrap a second cluster later.

use std::{
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use parking_lot::Mutex;
use tenure_proto::peer::v1::HelloResponse;
use tokio::time::timeout;

use super::{Members, MembershipError};
use crate::base::clock::Readings;

/// The longest wait for the other initial members and for the first election.
const INIT_TIMEOUT: Duration = Duration::from_secs(5);
/// The time for which a call from a running cluster prevents a bootstrap. Its replicas retry several times a second.
const EXPECTED_FOR: Duration = Duration::from_secs(2);

/// The result of `tenure cluster init`.
#[derive(Debug)]
pub(crate) enum Init {
    AlreadyMember,
    /// The cluster is new. It has the leases of the cluster with this id, if the id is not empty.
    Created {
        restored_from: String,
    },
}

/// The state that calls share with the task that waits for the bootstrap.
#[derive(Debug, Default)]
pub(super) struct InitState {
    /// The number of calls in progress.
    calls: AtomicUsize,
    /// What prevented the bootstrap at the last poll.
    pub(super) obstacle: Mutex<Option<String>>,
    /// The id of the cluster whose backup the initial members had when all of them last responded.
    pub(super) restored_from: Mutex<String>,
    /// The cluster that last called this empty replica as one of its members, and the time of that call.
    expected_by: Mutex<Option<(String, Readings)>>,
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
    /// Bootstraps the cluster, unless this replica already belongs to one.
    pub(crate) async fn init(&self, call_timeout: Duration) -> Result<Init, MembershipError> {
        let own_id = self.consensus.node_id();
        let mut leadership = self.consensus.leadership();
        if !leadership.current().nodes.is_empty() {
            return Ok(Init::AlreadyMember);
        }
        if self.stays_learner || !self.configured.iter().any(|(id, _)| *id == own_id) {
            return Err(MembershipError::Refused(format!(
                "node {own_id} is not an initial member. To bootstrap a cluster, list all of its voters in [[members]] \
                 on each of them, and restart them. To join an existing cluster, use `tenure cluster add-member`"
            )));
        }
        let _call = Call::begin(&self.init);
        let patience = call_timeout.min(INIT_TIMEOUT);
        // A follower hears of the Raft leader before it receives the membership, and the founder does so after.
        let _ = timeout(patience, leadership.wait_for(|now| now.raft_leader.is_some() && !now.nodes.is_empty())).await;
        // A replica that has joined may still be receiving the restored state.
        let has_joined = self.identity.cluster_id().is_some() && leadership.current().raft_leader.is_some();
        if has_joined || !leadership.current().nodes.is_empty() {
            return Ok(Init::Created { restored_from: self.init.restored_from.lock().clone() });
        }
        let obstacle = self.init.obstacle.lock().clone().filter(|_| self.identity.cluster_id().is_none());
        Err(match obstacle {
            Some(obstacle) => MembershipError::Refused(format!("cannot bootstrap the cluster: {obstacle}")),
            None => MembershipError::OutcomeUnknown(format!(
                "the cluster has not formed within {patience:?}. Check that all initial members can connect to each \
                 other, and run the command again"
            )),
        })
    }

    /// Records that a running cluster takes this empty replica for one of its members.
    pub(crate) fn note_expected_by(&self, cluster_id: &str) {
        *self.init.expected_by.lock() = Some((cluster_id.to_owned(), self.clock.readings()));
    }

    /// Returns the fields of this replica's Hello by which the initial members decide on a bootstrap.
    pub(crate) fn bootstrap_facts(&self) -> HelloResponse {
        let now = self.clock.readings();
        let expected_by = self.init.expected_by.lock().clone();
        let recent = expected_by.filter(|(_, at)| Duration::from_nanos(now.elapsed_min(*at)) < EXPECTED_FOR);
        HelloResponse {
            node_id: self.consensus.node_id(),
            would_bootstrap: self.would_bootstrap,
            is_init_requested: self.init.calls.load(Ordering::Relaxed) > 0,
            initial_members: self.configured.iter().map(|(id, _)| *id).collect(),
            expected_by_cluster: recent.map(|(cluster_id, _)| cluster_id).unwrap_or_default(),
            ..HelloResponse::default()
        }
    }
}
