//! The calls that campaign, and run a leader's work in each term.

use std::{
    future::{Future, pending},
    pin::pin,
    sync::{Arc, Weak},
    time::Duration,
};

use crate::{
    base::error::Error,
    held::cancellation::Cancellation,
    recipes::{
        candidate_health::CandidateHealth,
        election::{CREDENTIAL_WAIT, LeaderElection},
        election_status::RunningWork,
        leader_watch::{Leader, LeaderWatch},
        leadership::{Leadership, Term},
        supervisor::{RunError, RunOutcome, Shutdown, Supervisor, WorkResult, catch_panic},
        term_policy::MAX_ABORT_TIME,
    },
};

/// The interval of the check for blocking steps that have outlived their work.
const STEP_CHECK_INTERVAL: Duration = Duration::from_millis(20);

impl LeaderElection {
    /// Campaigns and leads until `shutdown` completes. It spawns `work` for each [`Term`], and campaigns again after a
    /// loss, a yield or a failed [health check](crate::ElectionBuilder::health_check). The work must return when its
    /// term is [cancelled](Term::cancelled). Otherwise, it is aborted as in [`run`](Self::run). The next campaign also
    /// waits for the work's [blocking steps](Term::spawn_blocking). If the cluster rejects credentials that it accepted
    /// earlier, the SDK retries until they are replaced.
    ///
    /// If renewals fail, the term is cancelled before the lease expires. After a revocation, forced deletion or
    /// reclaim, another candidate may already be the leader by the time the term is cancelled. Only the
    /// [fencing token](Term::token) protects your resources then.
    ///
    /// The call returns `Ok` after a shutdown, or if the work returns `Ok` without being cancelled. In both cases, the
    /// lease is released once the work has returned. After a panic or an abort, the lease is left to expire, unless you
    /// set [`release_on_panic`](crate::ElectionBuilder::release_on_panic).
    ///
    /// # Errors
    /// [`RunError::Work`] if the work fails while this process is the leader. The lease is then released with a failure
    /// result. A failure after a loss or a yield request is only logged. Otherwise, the same errors as
    /// [`run`](Self::run).
    pub async fn run_until<Work>(
        &self,
        shutdown: impl IntoFuture<Output = ()>,
        mut work: impl FnMut(Term) -> Work,
    ) -> Result<(), RunError>
    where
        Work: Future<Output = WorkResult> + Send + 'static,
    {
        let mut supervisor = self.supervisor(shutdown.into_future(), self.release_on_panic.unwrap_or(false));
        let mut last_work = Weak::new();
        loop {
            let campaign = async {
                end_of(&last_work).await;
                self.campaign_while_healthy(&supervisor.health, Duration::MAX).await
            };
            let leadership = tokio::select! {
                biased;
                () = supervisor.shutdown.requested() => break,
                elected = campaign => elected.map_err(RunError::Campaign)?,
            };
            last_work = Arc::downgrade(&leadership.running);
            let end = supervisor.run_term(leadership, &mut work, pending()).await?;
            if let RunOutcome::Lost(reason) = end.outcome {
                tracing::warn!(target: "tenure_client::election", election = self.name, %reason, "no longer the leader");
            }
            if !end.campaigns_again {
                break;
            }
        }
        tokio::time::timeout(MAX_ABORT_TIME, end_of(&last_work)).await.map_err(|_| RunError::StillRunning)
    }

    /// Campaigns and leads for one term, with callbacks like those of client-go's `LeaderElector.Run`:
    ///
    /// - `on_started(stop, token)` is spawned when this process is elected. It must return when `stop` fires, which
    ///   happens on a loss, on a yield request, and when `cancel` completes. When the work returns, the SDK resigns, so
    ///   that no process leads without working.
    /// - `on_stopped()` is called once after that, and only if this candidate was the leader. It is also called before
    ///   [`RunError::StillRunning`] is returned.
    /// - `on_new_leader(leader)` is called for each new leader. If that is this candidate, the call may come before
    ///   `on_started`.
    ///
    /// If renewals fail, `stop` fires before the lease expires. After a revocation, forced deletion or reclaim, another
    /// candidate may already be the leader by the time it fires. Only the fencing token protects your resources then,
    /// so send `token` with every write.
    ///
    /// `cancel` is any future that completes when the candidate should stop. The lease is renewed while `on_started`
    /// shuts down, and released as soon as it returns. If the work has not returned within the renew deadline after
    /// `stop` fired, or by the deadline of a lost lease, it is aborted at its next await point. If it never reaches
    /// one, the lease is left to expire, and the call fails with [`RunError::StillRunning`]. On a current-thread
    /// runtime, such work also blocks this future. The lease still expires, and [`Cancellation::is_cancelled`] stays
    /// correct because it reads the clock.
    ///
    /// If the lease was lost because renewals failed, it is released in the background once the work has returned, so
    /// that the next campaign does not have to wait for it.
    ///
    /// After a yield request, the work has the whole drain time to return. The outcome is [`RunOutcome::Lost`] with
    /// [`LostReason::Yielded`](crate::LostReason::Yielded), so an application that campaigns again after a loss also
    /// does so after a yield.
    ///
    /// If `cancel` has completed, the outcome is [`RunOutcome::Cancelled`] even after a loss, so a loop around this
    /// call always terminates. [`run_until`](Self::run_until) is such a loop.
    ///
    /// **By default, a panic releases the lease immediately**, although threads and tasks that the work started may
    /// still be running. If your work starts any, set [`release_on_panic`](crate::ElectionBuilder::release_on_panic) to
    /// `false`.
    ///
    /// A panic is recorded as a failure result. After such failures, work that returns while it still leads records a
    /// success, which resets the failure count.
    ///
    /// Dropping the future cancels and aborts the work.
    ///
    /// # Errors
    /// [`RunError::Panicked`] if a callback panics, [`RunError::StillRunning`] if the work cannot be stopped, and
    /// [`RunError::Campaign`] with the errors of [`LeaderElection::campaign`].
    pub async fn run<Work>(
        &self,
        cancel: impl IntoFuture<Output = ()>,
        on_started: impl FnOnce(Cancellation, u64) -> Work,
        on_stopped: impl FnOnce(),
        mut on_new_leader: impl FnMut(&Leader),
    ) -> Result<RunOutcome, RunError>
    where
        Work: Future<Output = ()> + Send + 'static,
    {
        let mut supervisor = self.supervisor(cancel.into_future(), self.release_on_panic.unwrap_or(true));
        let mut leaders = NewLeaders { election: self, watch: None, token: 0 };
        let mut observer = pin!(async {
            loop {
                let leader = leaders.next().await;
                if let Err(panicked) = catch_panic(|| on_new_leader(&leader)) {
                    return panicked;
                }
            }
        });
        let leadership = tokio::select! {
            biased;
            () = supervisor.shutdown.requested() => return Ok(RunOutcome::Cancelled),
            elected = self.campaign_while_healthy(&supervisor.health, CREDENTIAL_WAIT) => {
                elected.map_err(RunError::Campaign)?
            }
            panicked = &mut observer => return Err(panicked),
        };
        let start = |term: Term| {
            let work = on_started(term.stop.clone(), term.token());
            async move {
                work.await;
                Ok(())
            }
        };
        let end = supervisor.run_term(leadership, start, observer).await;
        let end = catch_panic(on_stopped).and(end)?;
        Ok(if supervisor.shutdown.is_requested().await { RunOutcome::Cancelled } else { end.outcome })
    }

    fn supervisor<F: Future<Output = ()>>(&self, shutdown: F, release_on_panic: bool) -> Supervisor<'_, F> {
        let health = CandidateHealth::start(&self.name, self.health_check.as_ref());
        Supervisor { election: self, shutdown: Shutdown::new(shutdown), health, release_on_panic }
    }

    async fn campaign_while_healthy(
        &self,
        health: &CandidateHealth,
        credential_wait: Duration,
    ) -> Result<Leadership, Error> {
        loop {
            let unhealthy = self.tracker.begin_unhealthy();
            health.passed().await;
            drop(unhealthy);
            tokio::select! {
                biased;
                // Dropping the campaign leaves the queue.
                () = health.failed() => {}
                elected = self.wait_until_elected(credential_wait) => return elected,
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

/// The elected leaders, one after the other. An election goes on if they cannot be watched, so this never fails.
struct NewLeaders<'a> {
    election: &'a LeaderElection,
    watch: Option<LeaderWatch>,
    /// The token that was returned last. New data under it makes no new elected leader.
    token: u64,
}

impl NewLeaders<'_> {
    async fn next(&mut self) -> Leader {
        loop {
            let change = match &mut self.watch {
                Some(watch) => watch.next().await,
                None => match self.election.observe().await {
                    Ok(watch) => {
                        self.watch = Some(watch);
                        continue;
                    }
                    Err(error) => Err(error),
                },
            };
            match change {
                Ok(Some(leader)) if leader.token != self.token => {
                    self.token = leader.token;
                    return leader;
                }
                Ok(_) => {}
                Err(error) => {
                    tracing::debug!(target: "tenure_client::election", %error, "cannot watch the election; retrying");
                    tokio::time::sleep(self.election.retry_period).await;
                }
            }
        }
    }
}
