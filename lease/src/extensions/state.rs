//! The state of all extensions, and the questions that concern more than one of them.

use std::{collections::BTreeSet, sync::Arc};

use crate::{
    index::slots::Slot,
    jobs::Jobs,
    shards::Shards,
    store::Store,
    types::{HoldResult, UnixMillis},
};

/// The commands of an extension use its field directly. The core uses only the hooks.
#[derive(Debug, Default)]
pub(crate) struct Extensions {
    pub(crate) jobs: Jobs,
    pub(crate) shards: Shards,
}

impl Extensions {
    /// Returns the leases with a job record, and the groups that are in use or missed.
    pub(crate) fn jobs_and_groups(&self) -> BTreeSet<Slot> {
        self.jobs.slots().chain(self.shards.groups()).collect()
    }

    /// Stores and counts the result of the current hold. Returns false if it has a result already.
    pub(crate) fn record_result(
        &mut self,
        store: &mut Store,
        slot: Slot,
        result: Arc<HoldResult>,
        wall: UnixMillis,
    ) -> bool {
        if store.options(slot).is_run() {
            return self.jobs.edit(store, slot, wall).record_result(result);
        }
        store.record_result(slot, result, wall)
    }

    /// Indexes a lease that was read from a snapshot, before its waiters.
    pub(crate) fn restore_lease(&mut self, store: &Store, slot: Slot) {
        self.jobs.restore_lease(store, slot);
        self.shards.restore_lease(store, slot);
    }

    /// Tells whether every placeholder stands for a sublease or a worker.
    pub(crate) fn are_placeholders_used(&self, store: &Store) -> bool {
        let mut placeholders = store.slots.iter().filter(|(_, hot, _)| hot.is_placeholder());
        placeholders.all(|(slot, _, cold)| cold.extra().subleases > 0 || self.shards.has_workers(slot))
    }

    pub(crate) fn check_invariants(&self, store: &Store) {
        self.jobs.check_invariants(store);
        self.shards.check_invariants(store);
        assert!(self.are_placeholders_used(store), "a placeholder ends with the last sublease and the last worker");
    }
}
