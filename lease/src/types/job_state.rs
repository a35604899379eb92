//! Derives the state of a job or a group from a copy of its lease.

use super::{
    published,
    time::UnixMillis,
    view::LeaseView,
    work::{Group, Job, JobState, RUNNER_MS, Work},
};

/// The time by which a run may be late before its job is overdue.
const GRACE_MS: u64 = 60_000;

impl LeaseView {
    /// Tells whether the job waits for a run that should have begun or ended, or for a runner to name the next one.
    #[must_use]
    pub fn is_job_late(&self, wall: UnixMillis) -> bool {
        let Some(job) = self.work().job.as_ref().filter(|job| !job.is_paused()) else { return false };
        let late_from = match job.next {
            Some(next) => job.late_from(next, self.standing().due_time),
            None if !job.has_schedules() => self.published_due_time().filter(|_| self.holder.is_none()),
            None => job.account.as_ref().and(job.runners(wall).next()).and_then(|_| self.last_change_of(job)),
        };
        late_from.is_some_and(|time| wall.0.saturating_sub(time.max(job.resume_time).0) > GRACE_MS)
    }

    /// Returns the time of the last change that can have left a job without a next run.
    fn last_change_of(&self, job: &Job) -> Option<UnixMillis> {
        let period = job.periods.first().map(|period| period.since);
        let result = self.work().results.as_ref().map(|results| results.last_time);
        let left_out = self.work().account().and_then(|account| account.left_out.last()).map(|it| it.time);
        [period, result, left_out, self.acquire_time, Some(job.tried_time)].into_iter().max().flatten()
    }

    /// Returns the next due time that a runner of 0.1.2 has published as holder data, unless that time is over.
    #[must_use]
    pub fn published_due_time(&self) -> Option<UnixMillis> {
        let due_time = published::next_due(&self.holder_data)?;
        let over_until = self.standing().done_until.max(self.work().job.as_ref().map(|job| job.settled_until));
        Some(due_time).filter(|due_time| Some(*due_time) > over_until)
    }

    /// Returns all states that apply to a job, of which the first is its state. A lease without a record has none.
    #[must_use]
    pub fn job_states(&self, wall: UnixMillis) -> Vec<JobState> {
        let (work, running) = (self.work(), self.standing().due_time);
        let Some(job) = &work.job else { return Vec::new() };
        let is_requested = self.holder.is_some() && work.note(self.token).is_some_and(|note| note.request != 0);
        let applies = |state: &JobState| match state {
            JobState::Failing => work.is_failing(),
            JobState::Overdue => work.account().is_some_and(|account| account.has_missed) || self.is_job_late(wall),
            JobState::WithoutRunner => job.has_schedules() && wall.0.saturating_sub(job.heard_time.0) > RUNNER_MS,
            JobState::Paused => job.is_paused(),
            JobState::Running => running.is_some() || is_requested,
            JobState::Idle => false,
        };
        let states: Vec<_> = JobState::ALL.into_iter().filter(applies).collect();
        if states.is_empty() { vec![JobState::Idle] } else { states }
    }

    /// Returns the state of a group that is in use or missed.
    #[must_use]
    pub fn group(&self) -> Option<Group> {
        let (standing, &Work { missed, failing, left_out, .. }) = (self.standing(), self.work());
        let shards = if standing.is_placeholder { standing.shards } else { missed };
        let without_holder = shards.saturating_sub(standing.subleases);
        (shards != 0).then_some(Group { shards, workers: self.waiters, without_holder, failing, left_out })
    }
}
