//! The state of all groups, and the index of what each worker has.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{
    health::{GroupHealth, Part, Phase, ShardHealth, WorkerHealth},
    workers::{Holdings, Owner, Place, Workers},
};
use crate::{
    index::{
        queue::{Presence, Waiter},
        slots::Slot,
    },
    store::{Store, sublease_key},
    types::{LeaseView, WaiterId},
};

/// Each map has its groups by the slot of their lease.
#[derive(Debug, Default)]
pub(crate) struct Shards {
    /// The workers of each group, and their shards. This follows from the queues and the leases.
    pub(super) workers: BTreeMap<Slot, Workers>,
    /// The shards and workers that have failed, for each group that has had one. This is replicated state.
    pub(super) health: BTreeMap<Slot, Arc<GroupHealth>>,
    /// The groups whose last worker is gone without leaving. This follows from the leases.
    pub(super) missed: BTreeSet<Slot>,
}

/// Tells whether the hold of a lease is the placeholder of a group.
pub(super) fn is_group(store: &Store, slot: Slot) -> bool {
    store.hot(slot).is_placeholder() && store.options(slot).terms.shards != 0
}

pub(super) fn owner_of_worker(worker: &Waiter) -> Owner {
    (worker.principal.clone(), worker.holder.clone())
}

/// Returns the principal and the holder name of the newest grant of a lease.
pub(super) fn owner_of_lease(store: &Store, slot: Slot) -> Option<Owner> {
    let cold = store.cold(slot);
    Some((cold.owner.clone(), cold.holder.clone()?))
}

/// Returns the group and the owner of a shard that is held.
pub(super) fn as_shard(store: &Store, shard: Slot) -> Option<(Slot, Owner)> {
    if store.options(shard).terms.shards == 0 {
        return None;
    }
    Some((store.as_sublease(shard)?.parent, owner_of_lease(store, shard)?))
}

/// Returns the shard of a group with this number, if it is held.
pub(super) fn held_shard(store: &Store, group: Slot, number: u32) -> Option<Slot> {
    store.slot(&sublease_key(&store.key_of(group), number)).filter(|shard| store.queue_of(*shard) == group)
}

impl Shards {
    /// Tells whether a lease has workers, or shards that count for one.
    pub(crate) fn has_workers(&self, slot: Slot) -> bool {
        self.workers.contains_key(&slot)
    }

    /// Returns the groups that have workers or are missed. One that is both comes twice.
    pub(crate) fn groups(&self) -> impl Iterator<Item = Slot> {
        self.workers.keys().chain(&self.missed).copied()
    }

    /// Returns the worker that this owner has in a group.
    pub(crate) fn worker_of(&self, group: Slot, owner: &Owner) -> Option<WaiterId> {
        Some(self.workers.get(&group)?.of(owner)?.place?.id)
    }

    /// Tells whether a worker has lost its share of the shards.
    pub(crate) fn is_left_out(&self, group: Slot, id: WaiterId) -> bool {
        self.worker_health(group, id).part != Part::Full
    }

    /// Returns the shards that were granted to this worker and are not claimed yet, oldest first.
    pub(crate) fn offered(&self, store: &Store, group: Slot, id: WaiterId) -> Vec<LeaseView> {
        let Some(worker) = store.waiter(group, id) else { return Vec::new() };
        let holdings = self.workers.get(&group).and_then(|workers| workers.of(&owner_of_worker(worker)));
        let unclaimed = holdings.into_iter().flat_map(|holdings| holdings.unclaimed.values().copied());
        let is_its_own = |shard: &Slot| store.cold(*shard).extra().claim.is_some_and(|claim| claim.waiter == id);
        unclaimed.filter(is_its_own).map(|shard| store.view(shard)).collect()
    }

    pub(super) fn shard_health(&self, group: Slot, number: u32) -> Option<ShardHealth> {
        self.health.get(&group)?.shards.get(&number).copied()
    }

    pub(super) fn worker_health(&self, group: Slot, id: WaiterId) -> WorkerHealth {
        self.health.get(&group).and_then(|health| health.workers.get(&id).copied()).unwrap_or_default()
    }

    pub(super) fn is_on_trial(&self, store: &Store, shard: Slot) -> bool {
        !self.health.is_empty()
            && store
                .as_sublease(shard)
                .and_then(|sublease| self.shard_health(sublease.parent, sublease.number))
                .is_some_and(|health| health.phase == Phase::OnTrial)
    }

    pub(super) fn place(&self, group: Slot, id: WaiterId, worker: &Waiter) -> Place {
        let part = self.worker_health(group, id).part;
        Place { id, is_attached: worker.presence == Presence::Attached, reclaims: worker.options.reclaims, part }
    }

    /// Copies a waiter into the index of its group, if it is a worker.
    pub(crate) fn update_worker(&mut self, group: Slot, id: WaiterId, waiter: &Waiter) {
        if waiter.options.is_persistent() {
            let place = self.place(group, id, waiter);
            self.change_holdings(group, owner_of_worker(waiter), |holdings| holdings.place = Some(place));
        }
    }

    /// Removes a waiter from the index of its group, if it is a worker. Its shards stay there.
    pub(crate) fn remove_worker(&mut self, group: Slot, waiter: &Waiter) {
        if waiter.options.is_persistent() {
            self.change_holdings(group, owner_of_worker(waiter), |holdings| holdings.place = None);
        }
    }

    /// Adds a hold to the index of its group or updates it there, if it is that of a shard. Returns the group.
    pub(crate) fn reindex_shard(&mut self, store: &Store, shard: Slot) -> Option<Slot> {
        let (group, owner) = as_shard(store, shard)?;
        let hot = store.hot(shard);
        let is_on_trial = self.is_on_trial(store, shard);
        self.change_holdings(group, owner, |holdings| {
            holdings.remove(hot.token);
            holdings.insert(shard, hot, is_on_trial);
        });
        Some(group)
    }

    /// Removes a hold from the index of its group, if it is that of a shard.
    pub(super) fn unindex_shard(&mut self, store: &Store, shard: Slot) {
        let Some((group, owner)) = as_shard(store, shard) else { return };
        self.change_holdings(group, owner, |holdings| holdings.remove(store.hot(shard).token));
    }

    fn change_holdings(&mut self, group: Slot, owner: Owner, change: impl FnOnce(&mut Holdings)) {
        let workers = self.workers.entry(group).or_default();
        workers.change(owner, change);
        if workers.is_empty() {
            self.workers.remove(&group);
        }
    }

    /// Sets the number of shards that are missed, while the lease is held and so has no retention timer.
    pub(crate) fn set_missed(&mut self, store: &mut Store, slot: Slot, shards: u32) {
        if store.cold(slot).work().missed == shards || !store.hot(slot).held {
            return;
        }
        store.change_work(slot, |work| work.missed = shards);
        if shards == 0 {
            self.missed.remove(&slot);
        } else {
            self.missed.insert(slot);
        }
    }

    pub(crate) fn forget_lease(&mut self, slot: Slot) {
        self.missed.remove(&slot);
    }
}
