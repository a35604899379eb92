//! The points at which the core calls the extensions: admission, the queue, a grant, the end of a hold, and timers.
//!
//! For a lease that no job and no group of shards has ever used, each hook returns `None` or changes nothing that the
//! core can see.

use std::sync::Arc;

use super::state::Extensions;
pub(crate) use crate::shards::{Action, Task};
use crate::{
    index::{grant::Grant, queue::Waiter, request::RequestOptions, slots::Slot},
    jobs, shards,
    store::Store,
    types::{EndReason, HoldResult, LeaseKey, LeaseTime, Outcome, UnixMillis, WaiterId},
};

/// Admission.
impl Extensions {
    /// Returns the response to a new request that must be neither granted nor queued.
    pub(crate) fn veto(store: &Store, key: &LeaseKey, options: &RequestOptions) -> Option<Outcome> {
        let slot = store.slot(key);
        if jobs::is_request_over(store, slot, options) {
            return Some(Outcome::Ended { token: 0, reason: EndReason::AlreadyDone });
        }
        let in_use = shards::conflicting_count(store, slot?, options)?;
        Some(Outcome::ShardsMismatch { in_use })
    }
}

/// The queue.
impl Extensions {
    /// A waiter has joined a queue, or its presence has changed.
    pub(crate) fn waiter_updated(&mut self, store: &Store, slot: Slot, id: WaiterId) {
        let waiter = store.waiter(slot, id).expect("the waiter is in the queue");
        self.jobs.add_waiter(slot, id, &waiter.options);
        self.shards.update_worker(slot, id, waiter);
    }

    /// A waiter was taken out of its queue, for any reason.
    pub(crate) fn waiter_removed(&mut self, slot: Slot, id: WaiterId, waiter: &Waiter) {
        self.jobs.remove_waiter(slot, id, &waiter.options);
        self.shards.remove_worker(slot, waiter);
    }

    /// The waiter that was just removed has left without the lease.
    pub(crate) fn waiter_dismissed(&mut self, store: &mut Store, slot: Slot, id: WaiterId) {
        self.shards.forget_worker(store, slot, id);
    }

    /// The waiter that was just dismissed has asked for that itself.
    pub(crate) fn waiter_withdrew(&mut self, store: &mut Store, slot: Slot) {
        self.shards.set_missed(store, slot, 0);
    }

    /// Returns a waiter that has nothing left to wait for, and the reason to tell it.
    pub(crate) fn obsolete_waiter(&self, store: &Store, slot: Slot) -> Option<(WaiterId, EndReason)> {
        let id = self.jobs.waiter_of_finished_run(store, slot)?;
        Some((id, EndReason::AlreadyDone))
    }
}

/// A grant.
impl Extensions {
    /// Returns the placeholder that a free lease gets instead of a grant to this waiter, if the waiter is persistent.
    pub(crate) fn placeholder_for(waiter: &Waiter) -> Option<Grant> {
        if !waiter.options.is_persistent() {
            return None;
        }
        Some(shards::placeholder(waiter.principal.clone(), waiter.duration_ms, &waiter.options))
    }

    /// A hold has begun. Its event is recorded next.
    pub(crate) fn hold_began(&mut self, store: &mut Store, slot: Slot, wall: UnixMillis) {
        self.shards.hold_began(store, slot);
        if store.options(slot).is_run() {
            self.jobs.edit(store, slot, wall).begin_attempt();
        }
    }

    /// A hold was claimed, or asked to yield. Returns the lease whose next task may have changed.
    pub(crate) fn hold_updated(&mut self, store: &Store, slot: Slot) -> Option<Slot> {
        self.shards.reindex_shard(store, slot)
    }
}

/// The end of a hold, and of a lease.
impl Extensions {
    /// The holder reports the result of its work. Returns whether it is the first of the hold.
    pub(crate) fn result_reported(
        &mut self,
        store: &mut Store,
        slot: Slot,
        result: &Arc<HoldResult>,
        wall: UnixMillis,
    ) -> bool {
        let is_first = self.record_result(store, slot, result.clone(), wall);
        if is_first && result.failed {
            self.jobs.edit(store, slot, wall).fail_attempt();
        }
        is_first
    }

    /// A hold is about to end.
    pub(crate) fn hold_ending(
        &mut self,
        store: &mut Store,
        slot: Slot,
        reason: EndReason,
        process_died: bool,
        wall: UnixMillis,
    ) {
        let options = store.options(slot);
        if options.is_run() {
            self.jobs.edit(store, slot, wall).end_attempt(reason);
        } else if options.is_persistent() {
            self.shards.hold_ending(store, slot, reason, process_died, wall);
        }
    }

    /// A lease was deleted, and its slot may be reused.
    pub(crate) fn lease_removed(&mut self, slot: Slot) {
        self.jobs.forget_lease(slot);
        self.shards.forget_lease(slot);
    }
}

/// Timers. The core runs each task when it is due, by the lease's reconcile timer if necessary.
impl Extensions {
    /// Tells whether an extension grants the subleases of this lease.
    pub(crate) fn manages(&self, slot: Slot) -> bool {
        self.shards.has_workers(slot)
    }

    /// Returns the next task for a lease that an extension manages, and the time from which it may run.
    pub(crate) fn next_task(&self, store: &Store, slot: Slot) -> Option<(Task, LeaseTime)> {
        self.shards.next_task(store, slot)
    }

    /// Runs a task, and returns what the core must do for it.
    pub(crate) fn run_task(&mut self, store: &mut Store, slot: Slot, task: Task) -> Option<Action> {
        self.shards.run_task(store, slot, task)
    }
}
