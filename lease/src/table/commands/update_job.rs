//! The command that writes the record of a job. Hearing of a runner is no change, and has no event.
//!
//! The fields that came with cluster version 9 are unset before it, because an entry with one has that version.

use std::sync::Arc;

use crate::{
    EventKind, LeaseKey, Refusal, UnixMillis,
    engine::{Attend, HoldResult, Job, JobAction, Kind, NextRun, Outcome, Period, RunId, Runner},
    table::{ApplyContext, LeaseTable, Usage, index::slots::Slot, view},
};

const MAX_PERIODS: usize = 8;
const MAX_RUNNERS: usize = 16;

impl LeaseTable {
    pub(in crate::table) fn update_job(
        &mut self,
        key: &LeaseKey,
        action: &JobAction,
        context: &mut ApplyContext,
    ) -> Outcome {
        let existing = self.slot(key);
        if let Some(slot) = existing {
            self.expire_on_touch(slot, context);
        }
        if let Some(outcome) = self.refuse_job(key, existing, action, context) {
            return outcome;
        }
        let revision = self.counter + 1;
        let slot = existing.unwrap_or_else(|| {
            self.create(key, self.no_labels.clone(), self.no_labels.clone(), None, context, revision)
        });
        let stops_holder = match action {
            JobAction::Cancel => self.slots.cold(slot).rare().bid.is_run(),
            JobAction::CancelRun(run) => self.held_run(slot) == Some(self.named_run(slot, *run)),
            _ => false,
        };
        self.disarm_retention(slot);
        self.discharge(slot);
        let changed = self.act_on_job(slot, action, revision, context);
        self.charge(slot);
        self.arm_retention(slot);
        if existing.is_none() {
            self.next_revision();
            self.record(context, EventKind::Created, self.view(slot), None);
        } else if changed {
            self.record_update(slot, context);
            if stops_holder {
                self.begin_yield(slot, None, context);
            }
            self.settle(slot, None, context);
        }
        Outcome::Job { lease: self.view(slot), changed }
    }

    fn refuse_job(
        &self,
        key: &LeaseKey,
        slot: Option<Slot>,
        action: &JobAction,
        context: &ApplyContext,
    ) -> Option<Outcome> {
        let period = match action {
            JobAction::Attend(attend) => attend.new_period(slot.and_then(|slot| self.job(slot))),
            _ => None,
        };
        let is_job = slot.is_some_and(|slot| self.slots.cold(slot).is_of_kind(Kind::Job));
        let is_known = match action {
            JobAction::Skip(_) | JobAction::Acknowledge | JobAction::Repeat(_) | JobAction::CancelRun(_) => {
                self.has_accounts()
            }
            _ => self.has_results(),
        };
        if !is_known || (!is_job && period.is_none()) {
            return Some(Outcome::Refused(Refusal::NotFound));
        }
        let (leases, bytes) = (u64::from(slot.is_none()), period?.counted_bytes());
        if let Some(in_use @ 1..) = slot.and_then(|slot| self.shards_in_use(slot)) {
            return Some(Outcome::ShardsMismatch { in_use });
        }
        let more = Usage { leases, bytes: bytes + leases * key.name.len() as u64, waiters: 0 };
        let full = self.namespace_full(key, 1).filter(|_| slot.is_none());
        full.or_else(|| self.over_quota(key, more, more, context)).map(Outcome::Refused)
    }

    /// Returns whether anything has changed but the runners. That change must then get the number `revision`.
    fn act_on_job(&mut self, slot: Slot, action: &JobAction, revision: u64, context: &ApplyContext) -> bool {
        let wall = context.wall;
        match action {
            JobAction::Attend(attend) => self.attend(slot, attend, revision, context),
            JobAction::Leave(name) => self.job(slot).is_some() && self.change_job(slot, |job| job.forget(name)),
            JobAction::Pause => self.change_job(slot, |job| job.set_paused(true, wall, revision)),
            JobAction::Resume => self.change_job(slot, |job| job.set_paused(false, wall, revision)),
            JobAction::Run => self.change_job(slot, |job| job.request_run(None, wall, revision)),
            JobAction::Repeat(due_time) => {
                self.change_job(slot, |job| job.request_run(Some(*due_time), wall, revision))
            }
            JobAction::Cancel => self.cancel(slot, context),
            JobAction::CancelRun(run) => self.cancel_run(slot, self.named_run(slot, *run), context),
            JobAction::Skip(told) => self.skip(slot, *told, context),
            JobAction::Acknowledge => self.acknowledge(slot),
        }
    }

    fn attend(&mut self, slot: Slot, attend: &Attend, revision: u64, context: &ApplyContext) -> bool {
        let (wall, rare) = (context.wall, *self.slots.cold(slot).rare());
        let next = attend.next.filter(|next| Some(next.due_time) > rare.done_until());
        let period = self.change_job(slot, |job| {
            job.hear(attend, wall);
            attend.new_period(Some(job))
        });
        let changed = match period {
            Some(period) => {
                let paused = self.take_deleted_pause(slot, &attend.runner, wall) || period.paused;
                self.change_schedules(slot, Period { revision, paused, ..period }, next, context)
            }
            None if attend.request != 0 => self.give_up_request(slot, attend.request, context),
            None => next.is_some_and(|next| self.move_next(slot, attend, next, context)),
        };
        self.change_job(slot, |job| {
            // A runner that does not follow the record may hold the run before the record has it.
            if job.next.is_some() && job.next_due() == rare.bid.terms.due_time {
                job.attempts.holds = job.attempts.holds.max(1);
            }
        });
        changed
    }

    fn move_next(&mut self, slot: Slot, attend: &Attend, next: NextRun, context: &ApplyContext) -> bool {
        let Some(job) = self.job(slot) else { return false };
        let before = job.next;
        let is_current = attend.if_period_revision == job.period_revision() && attend.if_due_time == job.next_due();
        let may_move = !job.has_begun() || attend.gives_up || Some(next.due_time) == job.next_due();
        if !is_current || !may_move || job.is_skipped(next.due_time) {
            return false;
        }
        self.pass_next(slot, next.due_time, attend.left_out, context);
        self.change_job(slot, |job| {
            job.set_next(next);
            job.next != before
        })
    }

    fn change_schedules(&mut self, slot: Slot, period: Period, next: Option<NextRun>, context: &ApplyContext) -> bool {
        let Some(job) = self.job(slot) else { return false };
        let (wall, is_first) = (context.wall, !job.has_schedules());
        // Without a next run, due times of the old schedules may be left, and a runner finds those in the periods.
        let replaces_next = !job.has_begun() && (is_first || job.next_due() > Some(wall));
        let next = next.filter(|next| is_first || next.due_time > wall);
        if replaces_next {
            self.pass_next(slot, next.map_or(wall, |next| next.due_time.min(wall)), None, context);
        }
        let done_until = self.slots.cold(slot).rare().done_until().unwrap_or_default();
        let now = if self.has_relaxed_jobs() { self.latest_known_time(slot, wall.max(done_until)) } else { wall };
        self.change_job(slot, |job| {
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
    fn latest_known_time(&self, slot: Slot, at_least: UnixMillis) -> UnixMillis {
        let Some(job) = self.job(slot) else { return at_least };
        let outcomes = job.account.iter().flat_map(|account| &account.left_out).map(|record| record.time);
        outcomes.chain(job.periods.iter().map(|period| period.since)).fold(at_least, UnixMillis::max)
    }

    fn give_up_request(&mut self, slot: Slot, request: u64, context: &ApplyContext) -> bool {
        let is_waiting = self.job(slot).is_some_and(|job| job.request == request)
            && self.held_run(slot) != Some(RunId::Request(request));
        if is_waiting {
            self.change_job(slot, |job| job.end_request(request));
            self.count_result(slot, HoldResult::failure("given up"), request, context);
        }
        is_waiting
    }

    /// Returns the run that holds a lease.
    fn held_run(&self, slot: Slot) -> Option<RunId> {
        let cold = self.slots.cold(slot);
        let bid = Some(cold.rare().bid).filter(|bid| bid.is_run())?;
        let request = || RunId::Request(cold.work().note(self.slots.hot(slot).token).map_or(0, |note| note.request));
        Some(bid.terms.due_time.map_or_else(request, RunId::Due))
    }

    /// Returns the run that an operator means. A due time names its repeat, if that is requested.
    fn named_run(&self, slot: Slot, run: RunId) -> RunId {
        let repeat = self.job(slot).filter(|job| {
            job.account.as_ref().is_some_and(|it| it.is_repeat && it.request_due_time.map(RunId::Due) == Some(run))
        });
        repeat.map_or(run, |job| RunId::Request(job.request))
    }

    /// Cancels the run that holds the lease, or else the requested one, or else one that has begun.
    fn cancel(&mut self, slot: Slot, context: &ApplyContext) -> bool {
        if self.held_run(slot).is_some() {
            return self.cancel_held_run(slot, context);
        }
        let run = self.job(slot).and_then(|job| match job.request {
            0 => job.next_due().filter(|_| job.attempts.holds > 0).map(RunId::Due),
            request => Some(RunId::Request(request)),
        });
        run.inspect(|run| self.cancel_waiting_run(slot, *run, context)).is_some()
    }

    fn cancel_run(&mut self, slot: Slot, run: RunId, context: &ApplyContext) -> bool {
        if self.held_run(slot) == Some(run) {
            return self.cancel_held_run(slot, context);
        }
        let Some(job) = self.job(slot) else { return false };
        match run {
            RunId::Request(request) if job.request != request => return false,
            // To take a request back is no failure.
            RunId::Request(request) if job.request_attempts.holds == 0 => {
                self.change_job(slot, |job| job.end_request(request));
            }
            RunId::Due(due_time) if job.next_due() != Some(due_time) || job.attempts.holds == 0 => return false,
            run => self.cancel_waiting_run(slot, run, context),
        }
        true
    }

    /// Completes a run as failed. The table does that itself, so that no standby takes over from a holder that dies first.
    fn cancel_held_run(&mut self, slot: Slot, context: &ApplyContext) -> bool {
        if self.present_result(slot).is_some() {
            return false;
        }
        self.pass_to_held_run(slot, context);
        self.take_result(slot, Some(&HoldResult::failure("cancelled")), context);
        if !view::present_facts(self.slots.cold(slot)).is_done {
            self.complete_hold(slot);
        }
        true
    }

    fn cancel_waiting_run(&mut self, slot: Slot, run: RunId, context: &ApplyContext) {
        let request = match run {
            RunId::Due(due_time) => {
                self.complete_due_time(slot, due_time);
                0
            }
            RunId::Request(request) => {
                self.change_job(slot, |job| job.end_request(request));
                request
            }
        };
        self.count_result(slot, HoldResult::failure("cancelled"), request, context);
    }
}

impl Attend {
    /// Returns the period that this command begins, without its time and its revision.
    fn new_period(&self, job: Option<&Job>) -> Option<Period> {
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
    fn has_begun(&self) -> bool {
        // bug_begun_run_dropped: a runner that starts moves past the run that a deploy has cut short.
        self.attempts.holds > 0 && !crate::bug!("bug_begun_run_dropped")
    }

    fn hear(&mut self, attend: &Attend, wall: UnixMillis) {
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
    fn forget(&mut self, name: &Arc<str>) -> bool {
        let Some(gone) = self.runners.iter().find(|runner| runner.name == *name).cloned() else { return false };
        self.runners.retain(|runner| runner.name != *name);
        !self.runners.is_empty() && self.runners.iter().all(|runner| runner.schedule_digest != gone.schedule_digest)
    }

    /// Requests a run, or the repeat of one. A repeat is never merged with another request, which has another date.
    fn request_run(&mut self, repeated: Option<UnixMillis>, wall: UnixMillis, revision: u64) -> bool {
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

    fn set_paused(&mut self, paused: bool, wall: UnixMillis, revision: u64) -> bool {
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

    fn begin_period(&mut self, period: Period, wall: UnixMillis) {
        // The wall clock of a new raft leader may be behind.
        let since = self.periods.first().map_or(wall, |present| present.since.max(wall));
        self.periods.truncate(MAX_PERIODS - 1);
        self.periods.insert(0, Arc::new(Period { since, ..period }));
    }
}
