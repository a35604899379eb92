//! The results of holds, and the one way in which the [`Work`] of a lease changes.

use std::sync::Arc;

use super::{
    ApplyContext, LeaseTable,
    index::slots::{RECENT_HOLDS, Slot},
};
use crate::{
    EndReason, LeaseKey,
    engine::{HoldNote, HoldResult, Work},
};

impl HoldResult {
    /// Returns a failure that the table itself reports.
    pub(super) fn failure(message: &str) -> Arc<Self> {
        Arc::new(Self { failed: true, code: 0, message: message.into() })
    }
}

impl LeaseTable {
    pub(super) fn change_work<T>(&mut self, slot: Slot, change: impl FnOnce(&mut Work) -> T) -> T {
        let past = Arc::make_mut(self.slots.cold_mut(slot).past.get_or_insert_default());
        let changed = change(Arc::make_mut(past.work.get_or_insert_default()));
        past.work.take_if(|work| **work == *Work::NONE);
        self.index_work(slot);
        changed
    }

    pub(super) fn index_work(&mut self, slot: Slot) {
        let work = self.slots.cold(slot).work();
        if work.job.is_some() || work.missed != 0 {
            self.watched.insert(slot);
        } else {
            self.watched.remove(&slot);
        }
    }

    pub(crate) fn slots_of_jobs_and_groups(&self) -> Vec<Slot> {
        let groups = self.subleases.workers.keys().filter(|slot| !self.watched.contains(slot));
        self.watched.iter().chain(groups).copied().collect()
    }

    /// Returns the note of the present hold of a lease or one of its last 8, and the default if it has none.
    #[doc(hidden)]
    #[must_use]
    pub fn hold_note(&self, key: &LeaseKey, token: u64) -> HoldNote {
        self.slot(key).and_then(|slot| self.slots.cold(slot).work().note(token).cloned()).unwrap_or_default()
    }

    /// Changes the note of the present hold, and returns it.
    pub(super) fn change_note(&mut self, slot: Slot, change: impl FnOnce(&mut HoldNote)) -> HoldNote {
        let token = self.slots.hot(slot).token;
        self.change_work(slot, |Work { notes, .. }| {
            let mut note =
                notes.pop_if(|note| note.token == token).unwrap_or(HoldNote { token, ..HoldNote::default() });
            change(&mut note);
            notes.drain(..notes.len().saturating_sub(RECENT_HOLDS));
            notes.reserve_exact(1);
            notes.push(note.clone());
            note
        })
    }

    pub(super) fn present_result(&self, slot: Slot) -> Option<&HoldResult> {
        self.slots.cold(slot).work().note(self.slots.hot(slot).token)?.result.as_deref()
    }

    /// Takes the result that the present holder reports.
    pub(super) fn take_result(&mut self, slot: Slot, result: Option<&Arc<HoldResult>>, context: &ApplyContext) {
        if let Some(result) = result
            && self.note_result(slot, result.clone(), context)
            && result.failed
        {
            self.fail_attempt(slot);
        }
    }

    /// Gives the present hold its result. Returns false if it has one already.
    pub(super) fn note_result(&mut self, slot: Slot, result: Arc<HoldResult>, context: &ApplyContext) -> bool {
        if !self.has_results() || self.present_result(slot).is_some() {
            return false;
        }
        // Most results are like the one before, and then share its memory.
        let last = self.slots.cold(slot).work().results.as_ref().map(|results| results.last.clone());
        let result = last.filter(|last| *last == result).unwrap_or(result);
        let request = self.change_note(slot, |note| note.result = Some(result.clone())).request;
        let bid = self.slots.cold(slot).rare().bid;
        if bid.is_run() {
            self.change_job(slot, |_| ());
            self.change_account(slot, |account| account.is_provisional &= !result.failed);
        }
        self.counts.shard_failures += u64::from(result.failed && bid.terms.shards != 0);
        if bid.is_run() || self.job(slot).is_none() {
            self.count_result(slot, result, request, context);
        }
        true
    }

    pub(super) fn count_result(&mut self, slot: Slot, result: Arc<HoldResult>, request: u64, context: &ApplyContext) {
        self.counts.run_failures += u64::from(result.failed && self.job(slot).is_some());
        self.change_account(slot, |account| {
            account.is_acknowledged = false;
            account.has_missed &= result.failed;
        });
        self.change_work(slot, |work| {
            let results = work.results.get_or_insert_default();
            // bug_failure_not_counted: a run that has ended counts as a good one, whatever its exit code.
            if result.failed && !crate::bug!("bug_failure_not_counted") {
                results.failures = results.failures.saturating_add(1);
            } else {
                (results.failures, results.last_success_time) = (0, Some(context.wall));
            }
            (results.last, results.last_time, results.last_request) = (result, context.wall, request);
        });
    }

    /// Ends the failures in a row, although nobody has reported a success.
    pub(super) fn end_failures(&mut self, slot: Slot) {
        self.change_work(slot, |work| work.results.iter_mut().for_each(|results| results.failures = 0));
    }

    /// Draws the consequences for the work, just after a hold has begun.
    pub(super) fn begin_work(&mut self, slot: Slot, context: &ApplyContext) {
        self.set_missed(slot, 0);
        self.begin_attempt(slot, context);
    }

    /// Draws the consequences for the work, just before a hold ends.
    pub(super) fn end_work(&mut self, slot: Slot, reason: EndReason, context: &ApplyContext) {
        let rare = self.slots.cold(slot).rare();
        let is_run = rare.bid.is_run();
        if !(is_run || rare.bid.terms.shards != 0) || !self.has_results() {
            return;
        }
        if self.slots.hot(slot).is_placeholder() {
            return self.end_troubles(slot);
        }
        // The runners of earlier releases report no success, so nothing would end a failure of theirs.
        let reports = !is_run || self.job(slot).is_some();
        if reason == EndReason::Expired && reports {
            self.note_result(slot, HoldResult::failure("the hold has expired"), context);
        }
        let has_died = self.slots.hot(slot).token == context.dead_token;
        if is_run { self.end_attempt(slot, reason, context) } else { self.judge_shard(slot, reason, has_died) }
    }
}
