//! The rules by which the record of a job follows its runs.
//!
//! **Invariant**: the next run is after `done_until`. Once it has begun, only its completion, that of a later due time, a
//! cancellation, or a runner that expressly gives it up takes it from the record.

use std::sync::Arc;

use super::{ApplyContext, LeaseTable, index::slots::Slot};
use crate::{
    EndReason, UnixMillis,
    engine::{Attempts, Job, NextRun},
};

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

    /// Tells whether a pause has taken this due time. One that has begun only waits for the end of the pause.
    pub(crate) fn is_in_pause(&self, due_time: UnixMillis) -> bool {
        let has_begun = self.next_due() == Some(due_time) && self.attempts.holds > 0;
        // bug_pause_made_up: the runs of a pause all begin at its end.
        !has_begun
            && self.periods.iter().find(|period| period.since < due_time).is_some_and(|period| period.paused)
            && !crate::bug!("bug_pause_made_up")
    }

    /// Returns the attempts at the run with this due time or this request, if the record has that run.
    fn attempts_at(&mut self, due_time: Option<UnixMillis>, request: u64) -> Option<&mut Attempts> {
        match due_time {
            Some(_) => (self.next_due() == due_time).then_some(&mut self.attempts),
            None => (request != 0 && self.request == request).then_some(&mut self.request_attempts),
        }
    }
}

impl LeaseTable {
    pub(super) fn job(&self, slot: Slot) -> Option<&Job> {
        self.slots.cold(slot).work().job.as_deref()
    }

    /// Changes the record of a job, and creates it if there is none. The results of earlier holds were not those of runs.
    pub(super) fn change_job<T>(&mut self, slot: Slot, change: impl FnOnce(&mut Job) -> T) -> T {
        let settled_until = self.slots.cold(slot).rare().done_until().unwrap_or_default();
        let has_accounts = self.has_accounts();
        self.change_work(slot, |work| {
            let job = Arc::make_mut(work.job.get_or_insert_with(|| {
                work.results = None;
                Arc::new(Job { settled_until, ..Job::default() })
            }));
            if has_accounts {
                job.account.get_or_insert_default();
            }
            change(job)
        })
    }

    pub(super) fn change_existing_job(&mut self, slot: Slot, change: impl FnOnce(&mut Job)) {
        if self.job(slot).is_some() {
            self.change_job(slot, change);
        }
    }

    /// Tells whether a request is for a run that is not granted.
    pub(super) fn is_run_over(&self, slot: Slot, due_time: Option<UnixMillis>, follows_job: bool) -> bool {
        let Some(due) = due_time else { return follows_job && self.job(slot).is_none_or(|job| job.request == 0) };
        let job = self.job(slot);
        self.slots.cold(slot).rare().is_done(due_time)
            || job.is_some_and(|job| job.is_paused() || job.is_in_pause(due) || job.is_skipped(due))
            || (follows_job && job.and_then(Job::next_due) != due_time)
    }

    pub(super) fn complete_due_time(&mut self, slot: Slot, due_time: UnixMillis) {
        self.slots.cold_mut(slot).change_rare(|rare| rare.complete(due_time));
        self.change_existing_job(slot, |job| job.settle(due_time));
    }

    /// Counts a new hold, if it is that of a run which the record has.
    pub(super) fn begin_attempt(&mut self, slot: Slot, context: &ApplyContext) {
        let bid = self.slots.cold(slot).rare().bid;
        if let Some(due_time) = bid.terms.due_time.filter(|_| self.has_accounts()) {
            self.adopt_run(slot, due_time, context);
        }
        let Some(job) = bid.is_run().then(|| self.job(slot)).flatten() else { return };
        let request = if bid.terms.due_time.is_none() { job.request } else { 0 };
        let attempt = self.change_job(slot, |job| {
            let attempts = job.attempts_at(bid.terms.due_time, request)?;
            attempts.holds = attempts.holds.saturating_add(1);
            Some(attempts.holds)
        });
        if request != 0 {
            // All attempts at a requested run have the date of the first.
            let start = UnixMillis(context.wall.0 / 1000 * 1000);
            self.change_account(slot, |account| account.request_due_time = account.request_due_time.or(Some(start)));
        }
        if let Some(attempt) = attempt {
            self.change_note(slot, |note| (note.attempt, note.request) = (attempt, request));
        }
    }

    /// Counts the failure that the present holder has reported.
    pub(super) fn fail_attempt(&mut self, slot: Slot) {
        let cold = self.slots.cold(slot);
        let request = cold.work().note(self.slots.hot(slot).token).map_or(0, |note| note.request);
        let due_time = cold.rare().bid.terms.due_time;
        self.change_existing_job(slot, |job| {
            if let Some(attempts) = job.attempts_at(due_time, request) {
                attempts.failures = attempts.failures.saturating_add(1);
            }
        });
    }

    pub(super) fn end_attempt(&mut self, slot: Slot, reason: EndReason, context: &ApplyContext) {
        self.account_for_hold(slot, reason, context);
        if self.slots.cold(slot).rare().bid.terms.due_time.is_some() {
            self.change_existing_job(slot, |job| job.tried_time = context.wall);
        }
    }
}
