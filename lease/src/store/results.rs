//! Stores the results that holders report, in the [`Work`] of their lease. No rule of the core reads them.

use std::sync::Arc;

use super::state::Store;
use crate::{
    index::slots::{RECENT_HOLDS, Slot},
    types::{HoldNote, HoldResult, UnixMillis, Work},
};

impl Store {
    pub(crate) fn change_work<T>(&mut self, slot: Slot, change: impl FnOnce(&mut Work) -> T) -> T {
        let past = Arc::make_mut(self.slots.cold_mut(slot).past.get_or_insert_default());
        let changed = change(Arc::make_mut(past.work.get_or_insert_default()));
        past.work.take_if(|work| **work == *Work::NONE);
        changed
    }

    /// Returns the note of the newest hold, if it has one.
    pub(crate) fn note(&self, slot: Slot) -> Option<&HoldNote> {
        self.cold(slot).work().note(self.hot(slot).token)
    }

    /// Changes the note of the newest hold, and returns it.
    pub(crate) fn change_note(&mut self, slot: Slot, change: impl FnOnce(&mut HoldNote)) -> HoldNote {
        let token = self.hot(slot).token;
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

    /// Returns the result of the newest hold, if it has one.
    pub(crate) fn result(&self, slot: Slot) -> Option<&HoldResult> {
        self.note(slot)?.result.as_deref()
    }

    /// Gives the current hold its result, and returns the stored copy. Returns `None` if it has a result already.
    pub(crate) fn set_result(&mut self, slot: Slot, mut result: Arc<HoldResult>) -> Option<Arc<HoldResult>> {
        if !self.rules.stores_results || self.result(slot).is_some() {
            return None;
        }
        // Most results are like the one before, and then share its memory.
        if let Some(results) = &self.cold(slot).work().results
            && results.last == result
        {
            result = results.last.clone();
        }
        self.change_note(slot, |note| note.result = Some(result.clone()));
        Some(result)
    }

    /// Stores and counts the result of a hold that is not the run of a job. Returns false if it has a result already.
    pub(crate) fn record_result(&mut self, slot: Slot, result: Arc<HoldResult>, wall: UnixMillis) -> bool {
        let Some(result) = self.set_result(slot, result) else { return false };
        self.counts.shard_failures += u64::from(result.failed && self.options(slot).terms.shards != 0);
        // The results of a lease with a job are those of its runs alone.
        if self.cold(slot).work().job.is_none() {
            self.count_result(slot, result, 0, wall);
        }
        true
    }

    /// Adds a result to the summary of the lease. `request` is the manual run to which it belongs, or 0.
    pub(crate) fn count_result(&mut self, slot: Slot, result: Arc<HoldResult>, request: u64, wall: UnixMillis) {
        let mut has_failed = result.failed;
        // A run that has ended counts as a good one, whatever its exit code.
        if bug!("bug_failure_not_counted") {
            has_failed = false;
        }
        self.change_work(slot, |work| {
            let results = work.results.get_or_insert_default();
            if has_failed {
                results.failures = results.failures.saturating_add(1);
            } else {
                results.failures = 0;
                results.last_success_time = Some(wall);
            }
            results.last = result;
            results.last_time = wall;
            results.last_request = request;
        });
    }

    /// Resets the count of failures in a row, although nobody has reported a success.
    pub(crate) fn reset_failures(&mut self, slot: Slot) {
        self.change_work(slot, |work| work.results.iter_mut().for_each(|results| results.failures = 0));
    }
}
