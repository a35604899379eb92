//! The local state of a candidate, for metrics and health checks.
//!
//! **Invariant**: the state is computed from the clock at each query, so it is correct while the runtime is blocked.

use std::{
    sync::{
        Arc, Mutex, MutexGuard, PoisonError, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use crate::{
    base::error::Error,
    held::hold::{Callback, Hold},
};

/// What a candidate is currently doing.
#[non_exhaustive]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ElectionState {
    /// The candidate is neither campaigning nor leading.
    Idle,
    /// The candidate is waiting in the queue, or trying to reach the cluster.
    Campaigning,
    /// The candidate holds the lease.
    Leading,
    /// The candidate has lost the lease, and its work has not returned yet.
    Stopping,
    /// The candidate is not campaigning, because its [health check](crate::ElectionBuilder::health_check) has not
    /// passed.
    Unhealthy,
}

/// A snapshot of a candidate, returned by [`LeaderElection::status`](crate::LeaderElection::status).
#[non_exhaustive]
#[derive(Clone, Debug)]
pub struct ElectionStatus {
    /// The current state of the candidate.
    pub state: ElectionState,
    /// The fencing token, while the candidate is the leader.
    pub token: Option<u64>,
    /// How much longer the candidate leads if no renewal succeeds. It is zero unless the candidate is the leader.
    pub remaining: Duration,
    /// The number of terms that the candidate has begun.
    pub terms: u64,
    /// Why the last campaign attempt or resignation failed. It is cleared when the candidate is queued or elected.
    pub last_error: Option<Error>,
    /// Whether this candidate is [guarded](crate::ElectionBuilder::guarded) and `tenure guard` has accepted this
    /// process, so that a successor takes over as soon as it dies. The SDK connects to the guard on its first request.
    pub guarded: bool,
}

/// The error from [`LeaderElection::check_health`](crate::LeaderElection::check_health).
#[non_exhaustive]
#[derive(Clone, Debug, thiserror::Error)]
#[error("the lease with token {token} ended {overdue:.1?} ago, but its work is still running; restart this process")]
pub struct StuckLeader {
    /// The token of the lease.
    pub token: u64,
    /// The time since the lease's deadline.
    pub overdue: Duration,
}

/// Exists for as long as the work of one term runs.
#[derive(Debug)]
pub(super) struct RunningWork {
    hold: Arc<Hold>,
    /// Set if the lease may be released once the work and its steps have ended.
    may_release: AtomicBool,
}

impl RunningWork {
    /// Makes [`Client::release_all`](crate::Client::release_all) wait for this work.
    pub(super) fn begin_callback(&self) {
        self.may_release.store(false, Ordering::Relaxed);
        self.hold.set_callback(Callback::Running);
    }

    pub(super) fn note_return(&self) {
        self.may_release.store(true, Ordering::Relaxed);
    }
}

impl Drop for RunningWork {
    fn drop(&mut self) {
        self.hold.set_callback(if *self.may_release.get_mut() { Callback::None } else { Callback::Failed });
    }
}

/// The state that the clones of a candidate share.
#[derive(Debug, Default)]
pub(super) struct Tracker(Mutex<Tracked>);

#[derive(Debug, Default)]
struct Tracked {
    campaigns: usize,
    /// The number of calls that wait for the health check to pass.
    unhealthy: usize,
    /// Set once the cluster has queued or elected this candidate.
    was_accepted: bool,
    terms: u64,
    last_error: Option<Error>,
    /// There are several only if stuck work has outlived its term.
    work: Vec<Weak<RunningWork>>,
}

impl Tracker {
    fn lock(&self) -> MutexGuard<'_, Tracked> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn begin_campaign(&self) -> Campaign<'_> {
        self.lock().campaigns += 1;
        Campaign(self)
    }

    pub(super) fn note_error(&self, error: Error) {
        self.lock().last_error = Some(error);
    }

    pub(super) fn begin_unhealthy(&self) -> Unhealthy<'_> {
        self.lock().unhealthy += 1;
        Unhealthy(self)
    }

    pub(super) fn status(&self, guarded: bool) -> ElectionStatus {
        let tracked = self.lock();
        let newest = tracked.unreleased().last();
        let remaining = newest.as_ref().map(|hold| hold.until_give_up()).unwrap_or_default();
        let state = match &newest {
            Some(_) if !remaining.is_zero() => ElectionState::Leading,
            Some(_) => ElectionState::Stopping,
            None if tracked.campaigns > 0 => ElectionState::Campaigning,
            None if tracked.unhealthy > 0 => ElectionState::Unhealthy,
            None => ElectionState::Idle,
        };
        let token = newest.filter(|_| state == ElectionState::Leading).map(|hold| hold.token);
        ElectionStatus {
            state,
            token,
            remaining,
            terms: tracked.terms,
            last_error: tracked.last_error.clone(),
            guarded,
        }
    }

    pub(super) fn check_health(&self, tolerance: Duration) -> Result<(), StuckLeader> {
        self.lock().unreleased().try_for_each(|hold| match hold.since_deadline() {
            Some(overdue) if overdue > tolerance => Err(StuckLeader { token: hold.token, overdue }),
            _ => Ok(()),
        })
    }
}

impl Tracked {
    /// Returns the holds whose work is running and has not resigned, the oldest first.
    fn unreleased(&self) -> impl Iterator<Item = Arc<Hold>> {
        let holds = self.work.iter().filter_map(Weak::upgrade).map(|work| Arc::clone(&work.hold));
        holds.filter(|hold| hold.since_deadline().is_some())
    }
}

/// A campaign in progress. Dropping it ends it.
pub(super) struct Campaign<'a>(&'a Tracker);

impl Campaign<'_> {
    pub(super) fn note_response(&self, error: Option<&Error>) {
        let mut tracked = self.0.lock();
        tracked.last_error = error.cloned();
        tracked.was_accepted |= error.is_none();
    }

    pub(super) fn was_accepted(&self) -> bool {
        self.0.lock().was_accepted
    }

    /// Shows the candidate as the leader. `on_stopped` must follow.
    pub(super) fn begin_term(self, hold: &Arc<Hold>) -> Arc<RunningWork> {
        let work = Arc::new(RunningWork { hold: Arc::clone(hold), may_release: AtomicBool::new(true) });
        let mut tracked = self.0.lock();
        tracked.terms += 1;
        tracked.work.retain(|earlier| earlier.strong_count() > 0);
        tracked.work.push(Arc::downgrade(&work));
        work
    }
}

impl Drop for Campaign<'_> {
    fn drop(&mut self) {
        self.0.lock().campaigns -= 1;
    }
}

/// A wait for the health check to pass. Dropping it ends it.
pub(super) struct Unhealthy<'a>(&'a Tracker);

impl Drop for Unhealthy<'_> {
    fn drop(&mut self) {
        self.0.lock().unhealthy -= 1;
    }
}
