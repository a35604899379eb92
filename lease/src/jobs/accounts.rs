//! The rule by which every due time of a job gets an outcome.
//!
//! **Invariant**: whatever moves the next run past a due time calls [`JobEditor::pass_next`] first, unless it completes
//! that very due time. A runner tells which due times it leaves out, and the table records what nobody explains.

use super::state::JobEditor;
use crate::{
    index::view,
    types::{EndReason, HoldResult, Job, LeftOut, LeftOutOutcome, LeftOutReason, NextRun, UnixMillis},
};

/// The latest time that a run can have, in the year 4999. It is the limit of a run for which nobody has named one.
const NEVER: UnixMillis = UnixMillis(95_617_584_000_000);

impl JobEditor<'_> {
    fn leave_out(&mut self, record: LeftOut) {
        let total = match record.outcome {
            LeftOutOutcome::Missed => &mut self.store.counts.missed,
            LeftOutOutcome::GivenUp => &mut self.store.counts.given_up,
            LeftOutOutcome::Skipped => &mut self.store.counts.skipped,
        };
        *total = total.saturating_add(record.weight());
        let record = LeftOut { time: self.wall, ..record };
        self.change_account(|account| account.add(record));
    }

    /// Records that a run which has begun will not be finished.
    fn give_up(&mut self, due_time: UnixMillis, reason: LeftOutReason) {
        let record = LeftOut { outcome: LeftOutOutcome::GivenUp, ..LeftOut::single(due_time, reason) };
        self.leave_out(record);
        // If its last attempt has failed, that says more, and the run counts once.
        if !self.cold().work().is_failing() {
            self.count_result(HoldResult::failure("given up"), 0);
        }
    }

    /// Gives an outcome to the due times before `later`, just before the next run moves there. `told` has those of them
    /// that the caller knows to be left out.
    pub(super) fn pass_next(&mut self, later: UnixMillis, told: Option<LeftOut>) {
        // The next run moves, and nothing tells of the due times that it has passed.
        if bug!("bug_passed_in_silence") {
            return;
        }
        let Some(job) = self.job().filter(|_| self.store.rules.job_accounts) else { return };
        let told = told.filter(|told| told.first > job.accounted_until() && told.last < later);
        match job.next.filter(|next| next.due_time < later) {
            None => {}
            // Its holder may still finish it, so the end of the hold decides.
            Some(next) if self.options().terms.due_time == Some(next.due_time) => {}
            Some(next) if job.attempts.holds > 0 => {
                self.give_up(next.due_time, LeftOutReason::Unfinished);
            }
            Some(next) if told.is_some_and(|told| told.first <= next.due_time) => {}
            Some(next) => self.leave_out(self.unexplained(job, next)),
        }
        if let Some(told) = told {
            self.leave_out(told);
        }
    }

    /// Returns the record for a next run that a program, or a runner of an earlier release, passes without a word.
    fn unexplained(&self, job: &Job, next: NextRun) -> LeftOut {
        if job.is_in_pause(next.due_time) {
            return LeftOut::single(next.due_time, LeftOutReason::Pause);
        }
        let reason = if job.has_schedules() { LeftOutReason::Unknown } else { LeftOutReason::NoRunner };
        let record = LeftOut::single(next.due_time, reason);
        // During another run this is most likely `--overlap skip`, which must raise no alarm.
        let was_busy = self.cold().past_holds().iter().any(|past| {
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
    pub(super) fn pass_restored(&mut self, until: UnixMillis) {
        let waiting = self.job().filter(|job| job.attempts.holds == 0).and_then(Job::next_due);
        let told =
            waiting.map(|first| LeftOut::new(first, until, 0, LeftOutReason::Restore)).filter(|it| it.first <= until);
        self.pass_next(UnixMillis(until.0 + 1), told);
    }

    /// Makes a run that has just been granted the next one of its job, if no schedules name that.
    pub(super) fn adopt_run(&mut self, due_time: UnixMillis) {
        if self.store.rules.provisional_accounts && self.job().is_none() {
            self.change_job(|job| job.account.get_or_insert_default().is_provisional = true);
        }
        let is_later = self
            .change_job(|job| !job.has_schedules() && due_time > job.settled_until && job.next_due() < Some(due_time));
        // The runs of an interval are named by their starts, which are known beforehand only roughly.
        let is_announced =
            |job: &Job| job.attempts.holds == 0 && job.next.is_some_and(|next| due_time <= next.start_by);
        if is_later {
            if !self.job().is_some_and(is_announced) {
                self.pass_next(due_time, None);
            }
            self.change_job(|job| job.set_next(NextRun { due_time, start_by: due_time, finish_by: NEVER }));
        }
    }

    /// Draws the consequences for the account, just before the hold of a run ends.
    pub(super) fn account_for_hold(&mut self, reason: EndReason) {
        let Some(job) = self.job().filter(|_| self.store.rules.job_accounts) else { return };
        let facts = view::present_facts(self.cold());
        let note = self.store.note(self.slot).cloned().unwrap_or_default();
        if facts.is_done || note.is_done {
            // Runners of 0.1.2 report no success, and nothing else would end a failure for them.
            if note.result.is_none() && reason == EndReason::Released {
                self.store.reset_failures(self.slot);
                self.change_account(|account| account.has_missed = false);
            }
        } else if let Some(due_time) = facts.due_time.filter(|due| note.attempt > 0 && job.next_due() != Some(*due)) {
            self.give_up(due_time, LeftOutReason::Replaced);
        }
    }

    /// Skips the due times up to now that have not begun. Tells whether there can be any. The job of a program has no
    /// backlog, and would never be overdue again without its next run.
    pub(super) fn skip(&mut self, told: Option<LeftOut>) -> bool {
        let Some(job) = self.job().filter(|job| job.has_schedules()) else { return false };
        let has_begun = job.attempts.holds > 0;
        let after = job.accounted_until();
        let first = UnixMillis((after.0 / 1000).saturating_add(1).saturating_mul(1000));
        let now = self.wall;
        // The caller's record is out of date if the next run has moved or begun since the caller read it.
        let waiting = job.next_due().filter(|_| !has_begun);
        let told =
            told.filter(|told| told.first > after && told.last <= now && waiting.is_none_or(|due| due == told.first));
        let record = told.unwrap_or(LeftOut::new(first, UnixMillis(now.0 / 1000 * 1000), 0, LeftOutReason::Operator));
        if record.first > record.last {
            return false;
        }
        self.leave_out(LeftOut::new(record.first, record.last, record.count, LeftOutReason::Operator));
        self.change_account(|account| account.skipped_until = record.last);
        self.change_job(|job| if has_begun { job.settled_until = record.last } else { job.settle(record.last) });
        true
    }

    /// Ends the attention that failures and missed due times have asked for. Tells whether there was any.
    pub(super) fn acknowledge(&mut self) -> bool {
        let work = self.cold().work();
        let is_abandoned = work.job.as_ref().is_some_and(|job| job.is_abandoned(self.hot().held));
        let needs_attention = work.is_failing()
            || work.account().is_some_and(|account| account.has_missed || (is_abandoned && !account.is_acknowledged));
        if needs_attention {
            self.change_account(|account| (account.has_missed, account.is_acknowledged) = (false, true));
        }
        needs_attention
    }
}
