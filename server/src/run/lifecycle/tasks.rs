//! The long-lived tasks of a replica. Each is supervised, so the replica exits if one of them dies.

use std::sync::Arc;

use futures::FutureExt as _;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use super::Replica;
use crate::cluster::{consensus::LeadershipWatch, readiness::Readiness};

/// The token of [`Replica`] with which a task ends.
#[derive(Clone, Copy)]
pub(super) enum Until {
    Serving,
    Stopping,
    Closing,
}

impl Replica {
    /// Spawns a task that returns by itself when the token that it is given is cancelled.
    pub(super) fn spawn<F: Future<Output = ()> + Send + 'static>(
        &self,
        name: &'static str,
        runtime: &Handle,
        until: Until,
        task: impl FnOnce(CancellationToken) -> F,
    ) {
        let (tracker, token) = match until {
            Until::Serving => (&self.outer_tasks, &self.serving),
            Until::Stopping => (&self.outer_tasks, &self.stopping),
            Until::Closing => (&self.inner_tasks, &self.closing),
        };
        tracker.spawn_on(self.supervisor.clone().supervise(name, token.clone(), task(token.clone()).boxed()), runtime);
    }

    /// Spawns a task that never returns, and is dropped at its end.
    pub(super) fn spawn_loop(
        &self,
        name: &'static str,
        runtime: &Handle,
        until: Until,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        self.spawn(name, runtime, until, |end| end.run_until_cancelled_owned(task.boxed()).map(drop));
    }

    /// Spawns the tasks that run beside the calls.
    pub(super) fn spawn_tasks(&self) {
        let Self { raft, clients, .. } = self;
        let proposer = self.proposer.clone();
        self.spawn("proposer", raft, Until::Closing, |end| async move { proposer.run(end).await });
        let router = self.router.clone();
        self.spawn("router", raft, Until::Closing, |end| async move { router.run(end).await });
        let members = self.members.clone();
        self.spawn("membership", raft, Until::Serving, |end| async move { members.watch_for_removal(end).await });
        self.spawn("removal", raft, Until::Serving, |end| {
            end_when_removed(self.consensus.leadership(), self.config.node_id, self.readiness.clone(), end)
        });
        let reads = self.reads.clone();
        self.spawn("reads", clients, Until::Closing, |end| async move { reads.run(end).await });
        self.spawn_loop("addresses", raft, Until::Closing, self.members.clone().follow_addresses());
        let watches = self.watches.clone();
        self.spawn("watches", clients, Until::Closing, |end| async move { watches.run(end).await });
        let waiting = self.waiting.clone();
        let router = self.router.clone();
        let applied = Arc::clone(&self.applied);
        self.spawn("waiters", raft, Until::Serving, |end| async move { waiting.run(router, applied, end).await });
        self.spawn_reloads();
        self.spawn_self_checks();
        #[cfg(tenure_bugs)]
        self.inner_tasks.spawn(crate::run::bugs::revoke_expired_leases(
            self.router.clone(),
            self.consensus.clone(),
            Arc::clone(&self.applied),
            Arc::clone(&self.clock),
            self.closing.clone(),
        ));
    }

    fn spawn_reloads(&self) {
        for tls in self.certificates.all() {
            self.spawn_loop("certificates", &self.raft, Until::Closing, self.reloader.clone().follow(tls));
        }
        if let Some(access) = self.access.clone() {
            self.spawn_loop("policy", &self.raft, Until::Closing, access.follow_files(self.reloader.clone()));
        }
    }

    fn spawn_self_checks(&self) {
        for (index, runtime) in self.runtimes.iter().enumerate() {
            self.spawn_loop("pulse", runtime, Until::Closing, self.readiness.clone().confirm(index));
        }
        // On the runtime of the clients, this also works while that of Raft is frozen.
        let shedding = self.shedding.clone();
        let probe = self.probe();
        let task = async move { shedding.follow(|| probe.passes_late()).await };
        self.spawn_loop("shedding", &self.clients, Until::Serving, task);
    }
}

/// Ends streams and has calls refused once the cluster has removed this replica, so that clients find another one. A
/// removed replica knows nothing of the cluster any more.
async fn end_when_removed(
    mut leadership: LeadershipWatch,
    node: u64,
    readiness: Readiness,
    serving: CancellationToken,
) {
    let removed = tokio::select! {
        removed = leadership.wait_for(|now| now.removed) => removed.is_ok(),
        () = serving.cancelled() => false,
    };
    if removed {
        tracing::error!(
            node,
            "this replica was removed from its cluster: it rejects every call with REMOVED_FROM_CLUSTER. Stop it. To \
             add it back as a new member: move its data directory away, start it empty, and run `tenure cluster \
             add-member`"
        );
        readiness.set_removed();
        serving.cancel();
    }
}
