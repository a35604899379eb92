//! The rule by which every due time of a job gets an outcome, from cluster version 9 on.
//!
//! **Invariant**: whatever moves the next run past a due time calls [`LeaseTable::pass_next`] first, unless it completes
//! that very due time. A runner tells which due times it leaves out, and the table records what nobody explains.

use super::{ApplyContext, LeaseTable, index::slots::Slot, view};
use crate::{
    EndReason, UnixMillis,
    engine::{Account, HoldResult, Job, LeftOut, LeftOutOutcome, LeftOutReason, NextRun},
};

/// The latest time that a run can have, in the year 4999. It is the limit of a run for which nobody has named one.
const NEVER: UnixMillis = UnixMillis(95_617_584_000_000);

impl Job {
    /// Returns the time up to which each due time has begun or has an outcome.
    fn accounted_until(&self) -> UnixMillis {
        let begun = self.next_due().filter(|_| self.attempts.holds > 0);
        self.settled_until.max(begun.unwrap_or_default())
    }

    /// Tells whether an operator has skipped this due time.
    pub(super) fn is_skipped(&self, due_time: UnixMillis) -> bool {
        self.account.as_ref().is_some_and(|account| due_time <= account.skipped_until)
            && self.next_due() != Some(due_time)
    }
}

impl LeaseTable {
    /// Changes the account of a job, if it has a record and the cluster keeps accounts.
    pub(super) fn change_account(&mut self, slot: Slot, change: impl FnOnce(&mut Account)) {
        if self.has_accounts() {
            self.change_existing_job(slot, |job| change(job.account.get_or_insert_default()));
        }
    }

    fn leave_out(&mut self, slot: Slot, record: LeftOut, context: &ApplyContext) {
        let total = match record.outcome {
            LeftOutOutcome::Missed => &mut self.counts.missed,
            LeftOutOutcome::GivenUp => &mut self.counts.given_up,
            LeftOutOutcome::Skipped => &mut self.counts.skipped,
        };
        *total = total.saturating_add(record.weight());
        self.change_account(slot, |account| account.add(LeftOut { time: context.wall, ..record }));
    }

    /// Records that a run which has begun will not be finished.
    fn give_up(&mut self, slot: Slot, due_time: UnixMillis, reason: LeftOutReason, context: &ApplyContext) {
        let record = LeftOut { outcome: LeftOutOutcome::GivenUp, ..LeftOut::single(due_time, reason) };
        self.leave_out(slot, record, context);
        // If its last attempt has failed, that says more, and the run counts once.
        if !self.slots.cold(slot).work().is_failing() {
            self.count_result(slot, HoldResult::failure("given up"), 0, context);
        }
    }

    /// Gives an outcome to the due times before `later`, just before the next run moves there. `told` has those of them
    /// that the caller knows to be left out.
    pub(super) fn pass_next(&mut self, slot: Slot, later: UnixMillis, told: Option<LeftOut>, context: &ApplyContext) {
        // bug_passed_in_silence: the next run moves, and nothing tells of the due times that it has passed.
        let Some(job) = self.job(slot).filter(|_| self.has_accounts() && !crate::bug!("bug_passed_in_silence")) else {
            return;
        };
        let told = told.filter(|told| told.first > job.accounted_until() && told.last < later);
        match job.next.filter(|next| next.due_time < later) {
            None => {}
            // Its holder may still finish it, so the end of the hold decides.
            Some(next) if self.slots.cold(slot).rare().bid.terms.due_time == Some(next.due_time) => {}
            Some(next) if job.attempts.holds > 0 => {
                self.give_up(slot, next.due_time, LeftOutReason::Unfinished, context);
            }
            Some(next) if told.is_some_and(|told| told.first <= next.due_time) => {}
            Some(next) => self.leave_out(slot, self.unexplained(slot, job, next), context),
        }
        if let Some(told) = told {
            self.leave_out(slot, told, context);
        }
    }

    /// Returns the record for a next run that a program, or a runner of an earlier release, passes without a word.
    fn unexplained(&self, slot: Slot, job: &Job, next: NextRun) -> LeftOut {
        if job.is_in_pause(next.due_time) {
            return LeftOut::single(next.due_time, LeftOutReason::Pause);
        }
        let reason = if job.has_schedules() { LeftOutReason::Unknown } else { LeftOutReason::NoRunner };
        let record = LeftOut::single(next.due_time, reason);
        // During another run this is most likely `--overlap skip`, which must raise no alarm.
        let was_busy = self.slots.cold(slot).past_holds().iter().any(|past| {
            let hold = past.hold();
            [next.due_time, next.start_by]
                .into_iter()
                .any(|time| hold.acquire_time < time && hold.end_time > Some(time))
        });
        if was_busy {
            return LeftOut { reason: LeftOutReason::Unknown, outcome: LeftOutOutcome::Skipped, ..record };
        }
        record
    }

    /// Accounts for the due times up to `until`, of which a table from a backup cannot know what has become.
    pub(super) fn pass_restored(&mut self, slot: Slot, until: UnixMillis, context: &ApplyContext) {
        let waiting = self.job(slot).filter(|job| job.attempts.holds == 0).and_then(Job::next_due);
        let told =
            waiting.map(|first| LeftOut::new(first, until, 0, LeftOutReason::Restore)).filter(|it| it.first <= until);
        self.pass_next(slot, UnixMillis(until.0 + 1), told, context);
    }

    /// Makes a run that has just been granted the next one of its job, if no schedules name that.
    pub(super) fn adopt_run(&mut self, slot: Slot, due_time: UnixMillis, context: &ApplyContext) {
        if self.has_relaxed_jobs() && self.job(slot).is_none() {
            self.change_job(slot, |job| job.account.get_or_insert_default().is_provisional = true);
        }
        let is_later = self.change_job(slot, |job| {
            !job.has_schedules() && due_time > job.settled_until && job.next_due() < Some(due_time)
        });
        // The runs of an interval are named by their starts, which are known beforehand only roughly.
        let is_announced =
            |job: &Job| job.attempts.holds == 0 && job.next.is_some_and(|next| due_time <= next.start_by);
        if is_later {
            if !self.job(slot).is_some_and(is_announced) {
                self.pass_next(slot, due_time, None, context);
            }
            self.change_job(slot, |job| job.set_next(NextRun { due_time, start_by: due_time, finish_by: NEVER }));
        }
    }

    /// Draws the consequences for the account, just before the hold of a run ends.
    pub(super) fn account_for_hold(&mut self, slot: Slot, reason: EndReason, context: &ApplyContext) {
        let (cold, token) = (self.slots.cold(slot), self.slots.hot(slot).token);
        let Some(job) = self.job(slot).filter(|_| self.has_accounts()) else { return };
        let facts = view::present_facts(cold);
        let note = cold.work().note(token).cloned().unwrap_or_default();
        if facts.is_done || note.is_done {
            // Runners of 0.1.2 report no success, and nothing else would end a failure for them.
            if note.result.is_none() && reason == EndReason::Released {
                self.end_failures(slot);
                self.change_account(slot, |account| account.has_missed = false);
            }
        } else if let Some(due_time) = facts.due_time.filter(|due| note.attempt > 0 && job.next_due() != Some(*due)) {
            self.give_up(slot, due_time, LeftOutReason::Replaced, context);
        }
    }

    /// Skips the due times up to now that have not begun. Tells whether there can be any. The job of a program has no
    /// backlog, and would never be overdue again without its next run.
    pub(super) fn skip(&mut self, slot: Slot, told: Option<LeftOut>, context: &ApplyContext) -> bool {
        let Some(job) = self.job(slot).filter(|job| job.has_schedules()) else { return false };
        let (has_begun, after) = (job.attempts.holds > 0, job.accounted_until());
        let (first, now) = (UnixMillis((after.0 / 1000).saturating_add(1).saturating_mul(1000)), context.wall);
        // The caller's record is out of date if the next run has moved or begun since the caller read it.
        let waiting = job.next_due().filter(|_| !has_begun);
        let told =
            told.filter(|told| told.first > after && told.last <= now && waiting.is_none_or(|due| due == told.first));
        let record = told.unwrap_or(LeftOut::new(first, UnixMillis(now.0 / 1000 * 1000), 0, LeftOutReason::Operator));
        if record.first > record.last {
            return false;
        }
        self.leave_out(slot, LeftOut::new(record.first, record.last, record.count, LeftOutReason::Operator), context);
        self.change_account(slot, |account| account.skipped_until = record.last);
        self.change_job(slot, |job| if has_begun { job.settled_until = record.last } else { job.settle(record.last) });
        true
    }

    /// Ends the attention that failures and missed due times have asked for. Tells whether there was any.
    pub(super) fn acknowledge(&mut self, slot: Slot) -> bool {
        let work = self.slots.cold(slot).work();
        let is_abandoned = work.job.as_ref().is_some_and(|job| job.is_abandoned(self.slots.hot(slot).held));
        let needs_attention = work.is_failing()
            || work.account().is_some_and(|account| account.has_missed || (is_abandoned && !account.is_acknowledged));
        if needs_attention {
            self.change_account(slot, |account| (account.has_missed, account.is_acknowledged) = (false, true));
        }
        needs_attention
    }
}
