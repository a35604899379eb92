//! The changes of a job's record that need nothing but the record.

use std::sync::Arc;

use crate::types::{Attempts, Attend, Job, NextRun, Period, Runner, UnixMillis};

const MAX_PERIODS: usize = 8;
const MAX_RUNNERS: usize = 16;

impl Attend {
    /// Returns the period that this command begins, without its time and its revision.
    pub(super) fn new_period(&self, job: Option<&Job>) -> Option<Period> {
        let present = job.and_then(|job| job.periods.first());
        let differs = present.is_none_or(|it| it.schedules != self.schedules || it.time_zone != self.time_zone);
        let is_current = self.if_period_revision == job.map_or(0, Job::period_revision);
        (is_current && differs && !self.schedules.is_empty()).then(|| Period {
            schedules: self.schedules.clone(),
            time_zone: self.time_zone.clone(),
            paused: job.filter(|job| !job.periods.is_empty()).map_or(self.paused, Job::is_paused),
            ..Period::default()
        })
    }
}

impl Job {
    pub(super) fn set_next(&mut self, NextRun { due_time, start_by, finish_by }: NextRun) {
        let start_by = start_by.max(due_time);
        let interval = due_time.0.saturating_sub(self.settled_until.0);
        let finish_by = if finish_by.0 == 0 { UnixMillis(start_by.0.saturating_add(interval)) } else { finish_by };
        if self.next_due() != Some(due_time) {
            (self.attempts, self.settled_until) = (Attempts::default(), UnixMillis(due_time.0.saturating_sub(1)));
        }
        self.next = Some(NextRun { due_time, start_by, finish_by: finish_by.max(start_by) });
    }

    /// Ends all due times up to this one.
    pub(super) fn settle(&mut self, until: UnixMillis) {
        self.settled_until = self.settled_until.max(until);
        if self.next.take_if(|next| next.due_time <= until).is_some() {
            self.attempts = Attempts::default();
        }
    }

    pub(super) fn end_request(&mut self, request: u64) {
        if self.request == request {
            self.set_request(0, None);
        }
    }

    /// Replaces the request. One that repeats a run has the due time of that run.
    pub(super) fn set_request(&mut self, request: u64, repeated: Option<UnixMillis>) {
        (self.request, self.request_attempts) = (request, Attempts::default());
        if let Some(account) = &mut self.account {
            (account.request_due_time, account.is_repeat) = (repeated, repeated.is_some());
        }
    }

    /// Returns the attempts at the run with this due time or this request, if the record has that run.
    pub(super) fn attempts_at(&mut self, due_time: Option<UnixMillis>, request: u64) -> Option<&mut Attempts> {
        match due_time {
            Some(_) => (self.next_due() == due_time).then_some(&mut self.attempts),
            None => (request != 0 && self.request == request).then_some(&mut self.request_attempts),
        }
    }

    /// Returns the time up to which each due time has begun or has an outcome.
    pub(super) fn accounted_until(&self) -> UnixMillis {
        let begun = self.next_due().filter(|_| self.attempts.holds > 0);
        self.settled_until.max(begun.unwrap_or_default())
    }

    /// Tells whether an operator has skipped this due time.
    pub(super) fn is_skipped(&self, due_time: UnixMillis) -> bool {
        self.account.as_ref().is_some_and(|account| due_time <= account.skipped_until)
            && self.next_due() != Some(due_time)
    }

    pub(super) fn has_begun(&self) -> bool {
        // A runner that starts moves past the run that a deploy has cut short.
        if bug!("bug_begun_run_dropped") {
            return false;
        }
        self.attempts.holds > 0
    }

    pub(super) fn hear(&mut self, attend: &Attend, wall: UnixMillis) {
        let mut runners: Vec<_> = self.runners(wall).filter(|runner| runner.name != attend.runner).cloned().collect();
        runners.push(Runner { name: attend.runner.clone(), heard_time: wall, schedule_digest: attend.schedule_digest });
        while runners.len() > MAX_RUNNERS {
            // The last runner of a schedule stays, or the others would take it for gone.
            let alike = |one: &Runner| runners.iter().filter(|it| it.schedule_digest == one.schedule_digest).count();
            let oldest = runners.iter().position(|runner| alike(runner) > 1).unwrap_or(0);
            runners.remove(oldest);
        }
        runners.shrink_to_fit();
        (self.runners, self.heard_time) = (runners, wall);
    }

    /// Forgets a runner. Tells whether the others must hear of it, because it was the last one with its schedules.
    pub(super) fn forget(&mut self, name: &Arc<str>) -> bool {
        let Some(gone) = self.runners.iter().find(|runner| runner.name == *name).cloned() else { return false };
        self.runners.retain(|runner| runner.name != *name);
        !self.runners.is_empty() && self.runners.iter().all(|runner| runner.schedule_digest != gone.schedule_digest)
    }

    /// Requests a run, or the repeat of one. A repeat is never merged with another request, which has another date.
    pub(super) fn request_run(&mut self, repeated: Option<UnixMillis>, wall: UnixMillis, revision: u64) -> bool {
        let is_new = match repeated {
            // A runner of an earlier release would give the run the date of today.
            Some(_) => self.request == 0 && self.runners(wall).all(|runner| runner.schedule_digest != 0),
            None if self.account.as_ref().is_some_and(|account| account.is_repeat) => false,
            None => self.request == 0 || self.request_attempts.holds > 0,
        };
        if is_new {
            self.set_request(revision, repeated);
        }
        is_new
    }

    pub(super) fn set_paused(&mut self, paused: bool, wall: UnixMillis, revision: u64) -> bool {
        if paused == self.is_paused() {
            return false;
        }
        let present = self.periods.first().map(|period| Period::clone(period)).unwrap_or_default();
        self.begin_period(Period { paused, revision, ..present }, wall);
        if !paused {
            self.resume_time = wall;
            // A job with an account keeps a next run that fell into the pause, until a runner has counted those.
            if let Some(due_time) = self.next_due().filter(|due| self.is_in_pause(*due) && self.account.is_none()) {
                self.settle(due_time);
            }
        }
        true
    }

    pub(super) fn begin_period(&mut self, period: Period, wall: UnixMillis) {
        // The wall clock of a new raft leader may be behind.
        let since = self.periods.first().map_or(wall, |present| present.since.max(wall));
        self.periods.truncate(MAX_PERIODS - 1);
        self.periods.insert(0, Arc::new(Period { since, ..period }));
    }
}
