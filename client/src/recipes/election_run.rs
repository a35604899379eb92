//! The loop that campaigns, and runs a leader's work in each term.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use crate::{
    base::error::Error,
    recipes::{
        candidate_health::CandidateHealth,
        election::{Elected, LeaderElection},
        election_status::RunningWork,
        supervisor::{RunError, Shutdown, Supervisor, WorkResult},
        term::Term,
        term_policy::{MAX_ABORT_TIME, Then},
    },
};

/// The interval of the check for blocking steps that have outlived their work.
const STEP_CHECK_INTERVAL: Duration = Duration::from_millis(20);

impl LeaderElection {
    /// Campaigns and leads until `shutdown` completes. It spawns `work` for each [`Term`], and campaigns again after a
    /// loss, a yield or a failed [health check](crate::ElectionBuilder::health_check).
    ///
    /// The candidate waits in the cluster's queue, and keeps its position if its replica fails. While no replica
    /// responds, it logs warnings and keeps retrying. It also retries if the cluster rejects credentials that it
    /// accepted earlier.
    ///
    /// The work must return when its term is [cancelled](Term::cancelled). Otherwise, it is aborted at its next await
    /// point: after the renew deadline if the lease is still renewed, or shortly before the deadline of a lost lease.
    /// After a yield request, it has the whole drain time. The next campaign also waits for the work's
    /// [blocking steps](Term::spawn_blocking).
    ///
    /// If renewals fail, the term is cancelled before the lease expires. After a revocation or a forced deletion, it is
    /// cancelled at the next renewal, and the next leader starts once the work has returned. Only the
    /// [fencing token](Term::token) protects your resources from a leader that was paused or wrongly declared dead.
    ///
    /// The call returns `Ok` after a shutdown, or if the work returns `Ok` without being cancelled. In both cases, the
    /// lease is released once the work has returned. After a panic or an abort, the lease is left to expire, because
    /// threads that the work started may still be running. Dropping the future withdraws the candidate, or aborts its
    /// work.
    ///
    /// # Errors
    /// [`RunError::Work`] if the work fails while this process is the leader. The lease is then released with a failure
    /// result. A failure after a loss or a yield request is only logged. [`RunError::Panicked`] if the work panics,
    /// [`RunError::StillRunning`] if it cannot be stopped, and [`RunError::Campaign`] if the campaign cannot succeed.
    /// [`RunError::Lost`] if the work has finished or shut down, and only the release has revealed that the lease was lost.
    pub async fn run_until<Work>(
        &self,
        shutdown: impl IntoFuture<Output = ()>,
        mut work: impl FnMut(Term) -> Work,
    ) -> Result<(), RunError>
    where
        Work: Future<Output = WorkResult> + Send + 'static,
    {
        let health = CandidateHealth::start(&self.name, self.health_check.as_ref());
        let mut supervisor = Supervisor { election: self, shutdown: Shutdown::new(shutdown.into_future()), health };
        let _observer = self.spawn_observer();
        let mut last_work = Weak::new();
        loop {
            let campaign = async {
                end_of(&last_work).await;
                self.campaign_while_healthy(&supervisor.health).await
            };
            let Elected { lease, campaign } = tokio::select! {
                biased;
                () = supervisor.shutdown.requested() => break,
                elected = campaign => elected.map_err(RunError::Campaign)?,
            };
            // The shutdown may have been requested while the grant was being handled.
            if supervisor.shutdown.is_requested().await {
                lease.release_unused();
                break;
            }
            let running = campaign.begin_term(lease.hold());
            last_work = Arc::downgrade(&running);
            let then = supervisor.run_term(lease, running, &mut work).await;
            self.call_on_stopped().await;
            if then? != Then::Campaign {
                break;
            }
        }
        tokio::time::timeout(MAX_ABORT_TIME, end_of(&last_work)).await.map_err(|_| RunError::StillRunning)
    }

    async fn campaign_while_healthy(&self, health: &CandidateHealth) -> Result<Elected<'_>, Error> {
        loop {
            let unhealthy = self.tracker.begin_unhealthy();
            health.passed().await;
            drop(unhealthy);
            tokio::select! {
                biased;
                // Dropping the campaign leaves the queue.
                () = health.failed() => {}
                elected = self.wait_until_elected() => return elected,
            }
        }
    }
}

/// Waits until the work of a term and all its blocking steps have ended.
async fn end_of(work: &Weak<RunningWork>) {
    while work.strong_count() > 0 {
        tokio::time::sleep(STEP_CHECK_INTERVAL).await;
    }
}
