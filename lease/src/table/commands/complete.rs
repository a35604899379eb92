//! The completion of a run. Like a renewal or a release, it takes effect before the expiries of its entry.
//!
//! **Invariant**: `done_until` never falls, and only a live token or a cancellation raises it. So a grant alone never uses a run up.

use crate::{
    EndReason, EventKind, Refusal,
    engine::{Complete, Outcome},
    table::{ApplyContext, LeaseTable, index::slots::Slot},
};

impl LeaseTable {
    pub(in crate::table) fn complete(&mut self, hold: &Complete, context: &mut ApplyContext) -> Outcome {
        let Some(slot) = self.slot_for(&hold.key, hold.token) else { return Outcome::Refused(Refusal::NotFound) };
        let principal = context.sender.principal.as_ref();
        let is_foreign =
            || self.has_safeguards() && principal.is_some_and(|it| self.is_of_another(&hold.key, hold.token, it));
        // A repeat gets the same answer as the first command, even after the end of the hold.
        let is_request_done = self.slots.cold(slot).work().note(hold.token).is_some_and(|note| note.is_done);
        if (is_request_done || self.hold_facts(&hold.key, hold.token).is_done) && !is_foreign() {
            // A run that was completed before its work learns its next due time only afterwards.
            if self.tokens.get(hold.token, &self.slots) == Some(slot) && self.take_next(slot, hold) {
                self.record_update(slot, context);
                self.settle(slot, None, context);
            }
            return Outcome::Completed { lease: self.view(slot) };
        }
        if self.tokens.get(hold.token, &self.slots) != Some(slot) || !self.may_use_hold(slot, principal) {
            let lost = self.lost(hold.token, Some(&hold.key), principal);
            return Outcome::Ended {
                token: hold.token,
                reason: lost.map_or(EndReason::WrongLease, |lost| lost.reason),
            };
        }
        if !self.slots.cold(slot).rare().bid.is_run() {
            return Outcome::NotARun { lease: self.view(slot) };
        }
        self.pass_to_held_run(slot, context);
        self.take_result(slot, hold.result.as_ref(), context);
        self.complete_hold(slot);
        self.take_next(slot, hold);
        self.record_update(slot, context);
        self.settle(slot, None, context);
        Outcome::Completed { lease: self.view(slot) }
    }

    /// Writes the next run that a completion names, unless the job has one. Tells whether the lease has changed.
    fn take_next(&mut self, slot: Slot, hold: &Complete) -> bool {
        let Some((next, period_revision)) = hold.next.filter(|_| self.has_results()) else { return false };
        let is_new = self.job(slot).is_none();
        self.change_job(slot, |job| {
            // bug_next_of_old_schedule: the runner that has missed a change of the schedule writes the next run.
            let is_current = job.period_revision() == period_revision
                || !job.has_schedules()
                || crate::bug!("bug_next_of_old_schedule");
            let is_taken = is_current && job.next.is_none() && next.due_time > job.settled_until;
            if is_taken {
                job.set_next(next);
            }
            is_taken || is_new
        })
    }

    /// Accounts for a next run that is earlier than the one about to be completed. It comes before the result, because a
    /// success ends the attention that it asks for.
    pub(super) fn pass_to_held_run(&mut self, slot: Slot, context: &ApplyContext) {
        if let Some(due_time) = self.slots.cold(slot).rare().bid.terms.due_time {
            self.pass_next(slot, due_time, None, context);
        }
    }

    /// Completes the run that holds a lease.
    pub(super) fn complete_hold(&mut self, slot: Slot) {
        self.counts.completions += 1;
        if let Some(due_time) = self.slots.cold(slot).rare().bid.terms.due_time {
            return self.complete_due_time(slot, due_time);
        }
        let request = self.change_note(slot, |note| note.is_done = true).request;
        self.change_job(slot, |job| job.end_request(request));
    }

    /// Ends a change of its own that has edited a lease.
    pub(super) fn record_update(&mut self, slot: Slot, context: &mut ApplyContext) {
        let revision = self.next_revision();
        self.slots.hot_mut(slot).renew_revision = revision;
        self.slots.cold_mut(slot).revision = revision;
        self.record(context, EventKind::Updated, self.view(slot), None);
    }
}
