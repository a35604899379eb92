//! The command that writes the record of a job. Hearing of a runner is no change, and has no event.

use std::sync::Arc;

use crate::{
    EventKind, LeaseKey, Refusal, UnixMillis,
    engine::{Attempts, Attend, HoldResult, Job, JobAction, Kind, Outcome, Period, Runner},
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
        let is_running = self.slots.cold(slot).rare().bid.is_run();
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
            if is_running && matches!(action, JobAction::Cancel) {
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
        if !self.has_results() || (!is_job && period.is_none()) {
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
        let (wall, rare) = (context.wall, *self.slots.cold(slot).rare());
        match action {
            JobAction::Attend(attend) => self.change_job(slot, |job| {
                job.hear(&attend.runner, wall);
                let changed = job.attend(attend, rare.done_until(), wall, revision);
                // A runner that does not follow the record may hold the run before the record has it.
                if job.next.is_some() && job.next_due() == rare.bid.terms.due_time {
                    job.attempts.holds = job.attempts.holds.max(1);
                }
                changed
            }),
            JobAction::Leave(name) => {
                self.change_existing_job(slot, |job| job.runners.retain(|runner| runner.name != *name));
                false
            }
            JobAction::Pause => self.change_job(slot, |job| job.set_paused(true, wall, revision)),
            JobAction::Resume => self.change_job(slot, |job| job.set_paused(false, wall, revision)),
            JobAction::Run => self.change_job(slot, |job| {
                let is_new = job.request == 0 || job.request_attempts.holds > 0;
                if is_new {
                    (job.request, job.request_attempts) = (revision, Attempts::default());
                }
                is_new
            }),
            JobAction::Cancel => self.cancel(slot, context),
        }
    }

    /// Completes a run as failed. The table does that itself, so that no standby takes over from a holder that dies first.
    fn cancel(&mut self, slot: Slot, context: &ApplyContext) -> bool {
        let cancelled = HoldResult::failure("cancelled");
        if self.slots.cold(slot).rare().bid.is_run() {
            if self.present_result(slot).is_some() {
                return false;
            }
            self.take_result(slot, Some(&cancelled), context);
            if !view::present_facts(self.slots.cold(slot)).is_done {
                self.complete_hold(slot);
            }
            return true;
        }
        let Some(&Job { request, next, attempts, .. }) = self.job(slot) else { return false };
        match next.filter(|_| attempts.holds > 0) {
            _ if request != 0 => self.change_job(slot, |job| job.end_request(request)),
            Some(begun) => self.complete_due_time(slot, begun.due_time),
            None => return false,
        }
        self.count_result(slot, cancelled, request, context);
        true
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
            paused: job.is_some_and(Job::is_paused),
            ..Period::default()
        })
    }
}

impl Job {
    fn hear(&mut self, name: &Arc<str>, wall: UnixMillis) {
        let others: Vec<_> = self.runners(wall).filter(|runner| runner.name != *name).cloned().collect();
        let kept = &others[others.len().saturating_sub(MAX_RUNNERS - 1)..];
        (self.runners, self.heard_time) = ([kept, &[Runner { name: name.clone(), heard_time: wall }]].concat(), wall);
    }

    fn attend(&mut self, attend: &Attend, done_until: Option<UnixMillis>, wall: UnixMillis, revision: u64) -> bool {
        let next = attend.next.filter(|next| Some(next.due_time) > done_until);
        // bug_begun_run_dropped: a runner that starts moves past the run that a deploy has cut short.
        let has_begun = self.attempts.holds > 0 && !crate::bug!("bug_begun_run_dropped");
        let Some(period) = attend.new_period(Some(self)) else {
            let is_current =
                attend.if_period_revision == self.period_revision() && attend.if_due_time == self.next_due();
            let before = self.next;
            if let Some(next) = next
                .filter(|next| is_current && (!has_begun || attend.gives_up || Some(next.due_time) == self.next_due()))
            {
                self.set_next(next);
            }
            return self.next != before;
        };
        let is_first = !self.has_schedules();
        self.begin_period(period, wall, revision);
        // Without a next run, due times of the old schedules may be left, and a runner finds those in the periods.
        if !has_begun && (is_first || self.next_due() > Some(wall)) {
            (self.next, self.settled_until) = (None, wall.max(done_until.unwrap_or_default()));
            if let Some(next) = next.filter(|next| is_first || next.due_time > wall) {
                self.set_next(next);
            }
        }
        true
    }

    fn set_paused(&mut self, paused: bool, wall: UnixMillis, revision: u64) -> bool {
        if paused == self.is_paused() {
            return false;
        }
        let present = self.periods.first().map(|period| Period::clone(period)).unwrap_or_default();
        self.begin_period(Period { paused, ..present }, wall, revision);
        if !paused {
            self.resume_time = wall;
            if let Some(due_time) = self.next_due().filter(|due_time| self.is_in_pause(*due_time)) {
                self.settle(due_time);
            }
        }
        true
    }

    fn begin_period(&mut self, period: Period, wall: UnixMillis, revision: u64) {
        // The wall clock of a new raft leader may be behind.
        let since = self.periods.first().map_or(wall, |present| present.since.max(wall));
        self.periods.truncate(MAX_PERIODS - 1);
        self.periods.insert(0, Arc::new(Period { since, revision, ..period }));
    }
}
