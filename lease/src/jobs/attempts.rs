//! The rules by which the record of a job follows the holds of its runs. Each hold is one attempt.
//!
//! **Invariant**: the next run is after `done_until`. Once it has begun, only its completion, that of a later due time,
//! a cancellation, or a runner that expressly gives it up takes it from the record.

use std::sync::Arc;

use super::state::JobEditor;
use crate::types::{Complete, EndReason, HoldResult, NextRun, UnixMillis};

impl JobEditor<'_> {
    /// Counts the hold of a run that has just begun, if the record has that run.
    pub(crate) fn begin_attempt(&mut self) {
        let due_time = self.options().terms.due_time;
        if let Some(due_time) = due_time {
            // A run whose runner dies is never made up (dkron-io/dkron#1210).
            if bug!("bug_grant_uses_run_up") {
                self.store.slots.cold_mut(self.slot).change_extra(|extra| extra.complete(due_time));
            }
            if self.store.rules.job_accounts {
                self.adopt_run(due_time);
            }
        }
        let Some(job) = self.job() else { return };
        let request = if due_time.is_none() { job.request } else { 0 };
        let attempt = self.change_job(|job| {
            let attempts = job.attempts_at(due_time, request)?;
            attempts.holds = attempts.holds.saturating_add(1);
            Some(attempts.holds)
        });
        if request != 0 {
            // All attempts at a requested run have the date of the first.
            let start = UnixMillis(self.wall.0 / 1000 * 1000);
            self.change_account(|account| account.request_due_time = account.request_due_time.or(Some(start)));
        }
        if let Some(attempt) = attempt {
            self.store.change_note(self.slot, |note| (note.attempt, note.request) = (attempt, request));
        }
    }

    /// Updates the record just before the hold of a run ends.
    pub(crate) fn end_attempt(&mut self, reason: EndReason) {
        if !self.store.rules.job_records {
            return;
        }
        // The runners of earlier releases report no success, so nothing would end a failure of theirs.
        if reason == EndReason::Expired && self.job().is_some() {
            self.record_result(HoldResult::expired());
        }
        self.account_for_hold(reason);
        if self.options().terms.due_time.is_some() {
            let wall = self.wall;
            self.change_existing_job(|job| job.tried_time = wall);
        }
    }

    /// Stores and counts the result of the run that holds the lease. Returns false if it has a result already.
    pub(crate) fn record_result(&mut self, result: Arc<HoldResult>) -> bool {
        let Some(result) = self.store.set_result(self.slot, result) else { return false };
        // A result creates the record.
        self.change_job(|_| ());
        self.change_account(|account| account.is_provisional &= !result.failed);
        self.count_result(result, self.held_request());
        true
    }

    /// Records a result that was reported, rather than one that follows from an expiry.
    pub(super) fn report_result(&mut self, result: Arc<HoldResult>) {
        let has_failed = result.failed;
        let is_first = self.record_result(result);
        if is_first && has_failed {
            self.fail_attempt();
        }
    }

    /// Counts the failure that the holder has reported against its run.
    pub(crate) fn fail_attempt(&mut self) {
        let request = self.held_request();
        let due_time = self.options().terms.due_time;
        self.change_existing_job(|job| {
            if let Some(attempts) = job.attempts_at(due_time, request) {
                attempts.failures = attempts.failures.saturating_add(1);
            }
        });
    }

    /// Completes the run that holds the lease, at its holder's request.
    pub(crate) fn complete(&mut self, request: &Complete) {
        self.pass_to_held_run();
        if let Some(result) = &request.result {
            self.report_result(result.clone());
        }
        self.complete_hold();
        self.take_next(request.next);
    }

    /// Writes the next run that a completion names, unless the job has one. Tells whether the lease has changed.
    pub(crate) fn take_next(&mut self, next: Option<(NextRun, u64)>) -> bool {
        let Some((next, period_revision)) = next.filter(|_| self.store.rules.job_records) else { return false };
        let is_new = self.job().is_none();
        self.change_job(|job| {
            let mut is_current = job.period_revision() == period_revision || !job.has_schedules();
            // The runner that has missed a change of the schedule writes the next run.
            if bug!("bug_next_of_old_schedule") {
                is_current = true;
            }
            let is_taken = is_current && job.next.is_none() && next.due_time > job.settled_until;
            if is_taken {
                job.set_next(next);
            }
            is_taken || is_new
        })
    }

    /// Accounts for a next run that is earlier than the one about to be completed. It comes before the result, because
    /// a success ends the attention that it asks for.
    pub(super) fn pass_to_held_run(&mut self) {
        if let Some(due_time) = self.options().terms.due_time {
            self.pass_next(due_time, None);
        }
    }

    /// Completes the run that holds the lease.
    pub(super) fn complete_hold(&mut self) {
        self.store.counts.completions += 1;
        if let Some(due_time) = self.options().terms.due_time {
            return self.complete_due_time(due_time);
        }
        let request = self.store.change_note(self.slot, |note| note.is_done = true).request;
        self.change_job(|job| job.end_request(request));
    }

    pub(super) fn complete_due_time(&mut self, due_time: UnixMillis) {
        self.store.slots.cold_mut(self.slot).change_extra(|extra| extra.complete(due_time));
        self.change_existing_job(|job| job.settle(due_time));
    }

    /// Counts all runs up to now as done, because a table from a backup cannot know which of them have happened.
    pub(crate) fn skip_runs_after_restore(&mut self) {
        let until = UnixMillis(self.wall.0 / 1000 * 1000);
        self.pass_restored(until);
        self.complete_due_time(until);
        self.change_existing_job(|job| job.end_request(job.request));
    }
}
