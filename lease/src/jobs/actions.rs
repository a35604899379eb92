//! The actions by which runners and operators change the record of a job. Hearing of a runner is no change.
//!
//! The fields of an action that came with accounts are unset before that version, because their log entry requires it.

use super::state::JobEditor;
use crate::{
    index::{slots::Slot, view},
    store::Store,
    types::{Attend, HoldResult, JobAction, Kind, NextRun, Period, Refusal, RunId, UnixMillis},
};

/// Checks that a lease, which need not exist, accepts an action. If the action stores new schedules, returns their
/// bytes.
pub(crate) fn check_action(store: &Store, slot: Option<Slot>, action: &JobAction) -> Result<Option<u64>, Refusal> {
    let is_supported = match action {
        JobAction::Skip(_) | JobAction::Acknowledge | JobAction::Repeat(_) | JobAction::CancelRun(_) => {
            store.rules.job_accounts
        }
        _ => store.rules.job_records,
    };
    let cold = slot.map(|slot| store.cold(slot));
    let period = match action {
        JobAction::Attend(attend) => attend.new_period(cold.and_then(|cold| cold.work().job.as_deref())),
        _ => None,
    };
    let is_job = cold.is_some_and(|cold| cold.is_of_kind(Kind::Job));
    if !is_supported || (!is_job && period.is_none()) {
        return Err(Refusal::NotFound);
    }
    Ok(period.map(|period| period.counted_bytes()))
}

impl JobEditor<'_> {
    /// Tells whether an action cancels the run that holds the lease.
    pub(crate) fn cancels_holder(&self, action: &JobAction) -> bool {
        match action {
            JobAction::Cancel => self.options().is_run(),
            JobAction::CancelRun(run) => self.held_run() == Some(self.named_run(*run)),
            _ => false,
        }
    }

    /// Returns whether anything has changed but the runners. That change must then get the number `revision`.
    pub(crate) fn apply(&mut self, action: &JobAction, revision: u64) -> bool {
        let wall = self.wall;
        match action {
            JobAction::Attend(attend) => self.attend(attend, revision),
            JobAction::Leave(name) => self.job().is_some() && self.change_job(|job| job.forget(name)),
            JobAction::Pause => self.change_job(|job| job.set_paused(true, wall, revision)),
            JobAction::Resume => self.change_job(|job| job.set_paused(false, wall, revision)),
            JobAction::Run => self.change_job(|job| job.request_run(None, wall, revision)),
            JobAction::Repeat(due_time) => self.change_job(|job| job.request_run(Some(*due_time), wall, revision)),
            JobAction::Cancel => self.cancel(),
            JobAction::CancelRun(run) => self.cancel_run(self.named_run(*run)),
            JobAction::Skip(told) => self.skip(*told),
            JobAction::Acknowledge => self.acknowledge(),
        }
    }

    fn attend(&mut self, attend: &Attend, revision: u64) -> bool {
        let wall = self.wall;
        let extra = *self.cold().extra();
        let next = attend.next.filter(|next| Some(next.due_time) > extra.done_until());
        let period = self.change_job(|job| {
            job.hear(attend, wall);
            attend.new_period(Some(job))
        });
        let changed = match period {
            Some(period) => {
                let key = self.store.key_of(self.slot);
                let paused = self.jobs.deleted_pauses.take(&key, &attend.runner, wall) || period.paused;
                self.change_schedules(Period { revision, paused, ..period }, next)
            }
            None if attend.request != 0 => self.give_up_request(attend.request),
            None => next.is_some_and(|next| self.move_next(attend, next)),
        };
        self.change_job(|job| {
            // A runner that does not follow the record may hold the run before the record has it.
            if job.next.is_some() && job.next_due() == extra.options.terms.due_time {
                job.attempts.holds = job.attempts.holds.max(1);
            }
        });
        changed
    }

    fn move_next(&mut self, attend: &Attend, next: NextRun) -> bool {
        let Some(job) = self.job() else { return false };
        let before = job.next;
        let is_current = attend.if_period_revision == job.period_revision() && attend.if_due_time == job.next_due();
        let may_move = !job.has_begun() || attend.gives_up || Some(next.due_time) == job.next_due();
        if !is_current || !may_move || job.is_skipped(next.due_time) {
            return false;
        }
        self.pass_next(next.due_time, attend.left_out);
        self.change_job(|job| {
            job.set_next(next);
            job.next != before
        })
    }

    fn change_schedules(&mut self, period: Period, next: Option<NextRun>) -> bool {
        let Some(job) = self.job() else { return false };
        let wall = self.wall;
        let is_first = !job.has_schedules();
        // Without a next run, due times of the old schedules may be left, and a runner finds those in the periods.
        let replaces_next = !job.has_begun() && (is_first || job.next_due() > Some(wall));
        let next = next.filter(|next| is_first || next.due_time > wall);
        if replaces_next {
            self.pass_next(next.map_or(wall, |next| next.due_time.min(wall)), None);
        }
        let done_until = self.cold().extra().done_until().unwrap_or_default();
        let now = if self.store.rules.tolerates_wall_clock_steps {
            self.latest_known_time(wall.max(done_until))
        } else {
            wall
        };
        self.change_job(|job| {
            job.begin_period(period, wall);
            if replaces_next {
                // The wall clock of a new raft leader may be behind, and what has an outcome must not get another.
                let accounted = job.account.as_ref().map(|account| account.left_out_until(now)).unwrap_or_default();
                (job.next, job.settled_until) = (None, wall.max(done_until).max(accounted));
                next.into_iter().for_each(|next| job.set_next(next));
            }
        });
        true
    }

    /// Returns the latest time that a Raft leader has recorded in a job, or `at_least` if that is later.
    fn latest_known_time(&self, at_least: UnixMillis) -> UnixMillis {
        let Some(job) = self.job() else { return at_least };
        let outcomes = job.account.iter().flat_map(|account| &account.left_out).map(|record| record.time);
        outcomes.chain(job.periods.iter().map(|period| period.since)).fold(at_least, UnixMillis::max)
    }

    fn give_up_request(&mut self, request: u64) -> bool {
        let is_waiting =
            self.job().is_some_and(|job| job.request == request) && self.held_run() != Some(RunId::Request(request));
        if is_waiting {
            self.change_job(|job| job.end_request(request));
            self.count_result(HoldResult::failure("given up"), request);
        }
        is_waiting
    }

    /// Returns the run that holds a lease.
    fn held_run(&self) -> Option<RunId> {
        if !self.options().is_run() {
            return None;
        }
        Some(self.options().terms.due_time.map_or_else(|| RunId::Request(self.held_request()), RunId::Due))
    }

    /// Returns the run that an operator means. A due time names its repeat, if that is requested.
    fn named_run(&self, run: RunId) -> RunId {
        let repeat = self.job().filter(|job| {
            job.account.as_ref().is_some_and(|it| it.is_repeat && it.request_due_time.map(RunId::Due) == Some(run))
        });
        repeat.map_or(run, |job| RunId::Request(job.request))
    }

    /// Cancels the run that holds the lease, or else the requested one, or else one that has begun.
    fn cancel(&mut self) -> bool {
        if self.held_run().is_some() {
            return self.cancel_held_run();
        }
        let run = self.job().and_then(|job| match job.request {
            0 => job.next_due().filter(|_| job.attempts.holds > 0).map(RunId::Due),
            request => Some(RunId::Request(request)),
        });
        run.inspect(|run| self.cancel_waiting_run(*run)).is_some()
    }

    fn cancel_run(&mut self, run: RunId) -> bool {
        if self.held_run() == Some(run) {
            return self.cancel_held_run();
        }
        let Some(job) = self.job() else { return false };
        match run {
            RunId::Request(request) if job.request != request => return false,
            // To take a request back is no failure.
            RunId::Request(request) if job.request_attempts.holds == 0 => {
                self.change_job(|job| job.end_request(request));
            }
            RunId::Due(due_time) if job.next_due() != Some(due_time) || job.attempts.holds == 0 => return false,
            run => self.cancel_waiting_run(run),
        }
        true
    }

    /// Completes a run as failed. The table does that itself, so that no standby takes over from a holder that dies
    /// first.
    fn cancel_held_run(&mut self) -> bool {
        if self.store.result(self.slot).is_some() {
            return false;
        }
        self.pass_to_held_run();
        self.report_result(HoldResult::failure("cancelled"));
        if !view::present_facts(self.cold()).is_done {
            self.complete_hold();
        }
        true
    }

    fn cancel_waiting_run(&mut self, run: RunId) {
        let request = match run {
            RunId::Due(due_time) => {
                self.complete_due_time(due_time);
                0
            }
            RunId::Request(request) => {
                self.change_job(|job| job.end_request(request));
                request
            }
        };
        self.count_result(HoldResult::failure("cancelled"), request);
    }
}
