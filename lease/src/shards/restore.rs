//! Rebuilds the state of groups from a snapshot, and checks in tests that it follows from the leases.

use std::{collections::BTreeMap, sync::Arc};

use super::{
    admission::count_in_use,
    healing::healthy,
    health::{GroupHealth, Phase},
    state::{Shards, held_shard, is_group, owner_of_worker},
};
use crate::{
    index::{queue::Waiter, slots::Slot},
    store::Store,
};

impl Shards {
    /// Returns the state that a snapshot must store besides the leases.
    pub(crate) fn freeze(&self) -> BTreeMap<Slot, Arc<GroupHealth>> {
        self.health.clone()
    }

    pub(crate) fn restore_lease(&mut self, store: &Store, slot: Slot) {
        if store.cold(slot).work().missed != 0 {
            self.missed.insert(slot);
        }
        self.reindex_shard(store, slot);
    }

    /// Tells whether a restored waiter agrees with its lease on the number of shards, and is not a worker twice.
    pub(crate) fn fits_queue(&self, store: &Store, slot: Slot, waiter: &Waiter) -> bool {
        count_in_use(store, slot).is_none_or(|in_use| in_use == waiter.options.terms.shards)
            && self.worker_of(slot, &owner_of_worker(waiter)).is_none()
    }

    /// Takes the health of a group from a snapshot. Returns false if it does not fit the group.
    pub(crate) fn restore_health(&mut self, store: &mut Store, group: Slot, stored: &GroupHealth) -> bool {
        let Some(health) = rebuilt(store, group, stored) else { return false };
        self.health.insert(group, health.into());
        for shard in stored.shards.keys().filter_map(|number| held_shard(store, group, *number)) {
            self.reindex_shard(store, shard);
        }
        for (id, health) in &stored.workers {
            self.set_worker_health(store, group, *id, Some(*health));
        }
        true
    }

    pub(crate) fn check_invariants(&self, store: &Store) {
        let mut expected = Self { health: self.health.clone(), ..Self::default() };
        for (slot, ..) in store.slots.iter() {
            expected.restore_lease(store, slot);
            for (id, waiter) in store.waiters(slot) {
                assert!(expected.fits_queue(store, slot, waiter), "all agree on the number of shards, and join once");
                expected.update_worker(slot, id, waiter);
            }
        }
        assert_eq!(self.workers, expected.workers, "the index of workers follows from the leases and the queues");
        assert_eq!(self.missed, expected.missed, "all missed groups are found");
        for (group, health) in &self.health {
            assert_eq!(rebuilt(store, *group, health).as_ref(), Some(&**health), "the health fits its group");
        }
    }
}

/// Returns the replicated part of a group's health with all that follows from it, or `None` if it does not fit the
/// group.
fn rebuilt(store: &Store, group: Slot, stored: &GroupHealth) -> Option<GroupHealth> {
    if !is_group(store, group) {
        return None;
    }
    let mut health = GroupHealth { turn: stored.turn, ..healthy(store, group) };
    for (&number, &shard) in &stored.shards {
        let is_held = matches!(shard.phase, Phase::OnTrial | Phase::Held);
        if number >= store.options(group).terms.shards || is_held != held_shard(store, group, number).is_some() {
            return None;
        }
        health.set_shard(number, Some(shard));
    }
    for (&id, &worker) in &stored.workers {
        store.waiter(group, id)?;
        health.set_worker(id, Some(worker));
    }
    Some(health)
}
