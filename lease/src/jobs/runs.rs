//! Questions about the runs of a lease. Nothing here changes the table.

use crate::{
    index::{request::RequestOptions, slots::Slot, view},
    store::Store,
    types::{Job, LeaseKey, UnixMillis},
};

/// Tells whether a request is for a run that will not be granted. `slot` is its lease, if that exists.
pub(crate) fn is_request_over(store: &Store, slot: Option<Slot>, options: &RequestOptions) -> bool {
    match slot {
        Some(slot) => is_run_over(store, slot, options.terms.due_time, options.follows_job),
        None => options.follows_job,
    }
}

pub(super) fn is_run_over(store: &Store, slot: Slot, due_time: Option<UnixMillis>, follows_job: bool) -> bool {
    let cold = store.cold(slot);
    let job = cold.work().job.as_deref();
    let Some(due) = due_time else { return follows_job && job.is_none_or(|job| job.request == 0) };
    cold.extra().is_done(due_time)
        || job.is_some_and(|job| job.is_paused() || job.is_in_pause(due) || job.is_skipped(due))
        || (follows_job && job.and_then(Job::next_due) != due_time)
}

/// Tells whether a token has completed its run. `slot` is the lease that the name `key` and the token mean.
pub(crate) fn has_completed(store: &Store, slot: Slot, key: &LeaseKey, token: u64) -> bool {
    let is_request_done = store.cold(slot).work().note(token).is_some_and(|note| note.is_done);
    is_request_done
        || store.slot(key).is_some_and(|named| view::facts(store.hot(named), store.cold(named), token).is_done)
}

/// Tells whether anything about a lease has a due time.
pub(crate) fn has_runs(store: &Store, slot: Slot) -> bool {
    let cold = store.cold(slot);
    cold.extra().done_until.is_some()
        || cold.extra().options.terms.due_time.is_some()
        || cold.work().job.is_some()
        || cold.past_holds().iter().any(|hold| hold.due_time.is_some())
        || store.waiters(slot).any(|(_, waiter)| waiter.options.terms.due_time.is_some())
}
