//! Subleases: ordinary leases named `NAME:NUMBER`, which only the queue of `NAME` grants.
//!
//! **Invariant**: between commands, a lease has a placeholder as its hold exactly while some of its subleases are held,
//! or its group has workers. So whatever keeps a request from a held lease also keeps it from a shared one.

use std::{collections::BTreeMap, sync::Arc};

use super::{
    ApplyContext, LeaseTable,
    hold::Grant,
    index::{groups::Group, slots::Slot, workers::Workers},
    queue::NEWEST_WAITER,
    requests::{NumberMap, RequestKey},
    usage::{Usage, bytes_of, holder_bytes},
};
use crate::{Hold, LeaseKey, Refusal, SHARED_HOLDER, Share, engine::LeaseView, split_sublease};

/// The time for which a free sublease is kept, with its history.
const RETENTION_MS: u64 = 3_600_000;

/// The indexes of the subleases that are held.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Subleases {
    /// The holders of each lease that is shared, by the slot of that lease.
    pub(super) groups: BTreeMap<Slot, Group>,
    /// The sublease that each request holds. No request stands for a shard.
    pub(super) by_request: NumberMap<RequestKey, Slot>,
    /// The workers of each group and their shards, by the slot of its lease.
    pub(super) workers: BTreeMap<Slot, Workers>,
}

impl LeaseTable {
    /// Grants the free sublease with the lowest number, beginning with the change `revision`. If the lease is free,
    /// that change gives it its placeholder, and `ended` is the hold that it has ended.
    pub(super) fn grant_sublease(
        &mut self,
        parent: Slot,
        grant: Grant,
        mut revision: u64,
        ended: Option<Hold>,
        context: &mut ApplyContext,
    ) -> LeaseView {
        if !self.slots.hot(parent).held {
            // The lease goes on counting for the quota of its owner.
            let owner = self.slots.cold(parent).owner.clone();
            let plain = Grant::without_request(owner, SHARED_HOLDER.into(), grant.duration_ms, revision);
            self.begin_hold(parent, Grant { is_placeholder: true, ..plain }, revision, ended, context);
            revision = self.next_revision();
        }
        let lease = self.key_of(parent);
        let mut keys = (self.lowest_free(parent)..).map(|number| sublease_key(&lease, number));
        // Only a caller that does not check names can have taken such a lease by itself.
        let is_free = |key: &LeaseKey| self.slot(key).is_none_or(|slot| !self.slots.hot(slot).held);
        let key = keys.find(is_free).expect("fewer than 2^32 leases fit in memory");
        self.begin_sublease(&key, grant, revision, None, context)
    }

    /// Gives a sublease that is free, or does not exist, its hold as the change `revision`.
    pub(super) fn begin_sublease(
        &mut self,
        key: &LeaseKey,
        grant: Grant,
        revision: u64,
        ended: Option<Hold>,
        context: &mut ApplyContext,
    ) -> LeaseView {
        let slot = self.slot(key).unwrap_or_else(|| {
            self.create(key, self.no_labels.clone(), self.no_labels.clone(), Some(RETENTION_MS), context, revision)
        });
        let sublease = self.begin_hold(slot, grant, revision, ended, context);
        self.watch_shard(slot);
        self.join_group(slot);
        sublease
    }

    pub(super) fn lowest_free(&self, parent: Slot) -> u32 {
        let held = || self.subleases.groups.get(&parent).map_or(0, |group| group.numbers.lowest_free());
        self.troubles.get(&parent).map_or_else(held, |troubles| troubles.taken.lowest_free())
    }

    /// Returns the slot of the lease, the number and the share of a sublease that is held. A shard has that of a reader.
    pub(super) fn as_sublease(&self, slot: Slot) -> Option<(Slot, u32, Share)> {
        let cold = self.slots.cold(slot);
        let terms = &cold.rare().bid.terms;
        let is_shard = terms.shards != 0 && !self.slots.hot(slot).is_placeholder();
        let share = terms.share.or(is_shard.then_some(Share { limit: 0, weight: 1 }))?;
        let (name, number) = split_sublease(&cold.name)?;
        Some((*self.names.get(&cold.namespace)?.get(name)?, number, share))
    }

    /// Returns the slot of the lease whose queue has granted the hold in this slot.
    pub(super) fn granted_by(&self, slot: Slot) -> Slot {
        self.as_sublease(slot).map_or(slot, |(parent, ..)| parent)
    }

    /// Adds a hold to the indexes, if it is that of a sublease.
    pub(super) fn join_group(&mut self, slot: Slot) {
        let Some((parent, number, share)) = self.as_sublease(slot) else { return };
        self.subleases.groups.entry(parent).or_default().insert(number, share);
        if self.index_shard(slot).is_none() {
            self.subleases.by_request.insert(self.slots.cold(slot).request, slot);
        }
        self.count_subleases(parent);
    }

    /// Removes a hold from the indexes before it ends, if it is that of a sublease.
    pub(super) fn leave_group(&mut self, slot: Slot) {
        let Some((parent, number, share)) = self.as_sublease(slot) else { return };
        self.subleases.by_request.remove(&self.slots.cold(slot).request);
        self.unindex_shard(slot);
        if let Some(group) = self.subleases.groups.get_mut(&parent) {
            group.remove(number, share);
            if group.len() == 0 {
                self.subleases.groups.remove(&parent);
            }
        }
        self.count_subleases(parent);
    }

    /// Copies the number of held subleases into the slot of their lease, where frozen copies of the table find it.
    fn count_subleases(&mut self, parent: Slot) {
        let held = self.subleases.groups.get(&parent).map_or(0, Group::len);
        if self.slots.hot(parent).is_placeholder() {
            self.slots.cold_mut(parent).change_rare(|rare| rare.subleases = held);
        }
    }

    /// Returns the subleases of a lease that are held, in the order of their names.
    pub(super) fn held_subleases(&self, parent: Slot) -> Vec<Slot> {
        let key = self.key_of(parent);
        let (first, end): (Arc<str>, Arc<str>) = (format!("{}:", key.name).into(), format!("{};", key.name).into());
        let all = self.names[&key.namespace].range(first..end).map(|(_, slot)| *slot);
        all.filter(|slot| self.granted_by(*slot) == parent).collect()
    }

    /// Returns the slot that a request holds: that of the lease, or of one of its subleases.
    pub(super) fn held_by_request(&self, key: &LeaseKey, request: RequestKey) -> Option<Slot> {
        let is_held_by_it = |slot: &Slot| self.slots.hot(*slot).held && self.slots.cold(*slot).request == request;
        self.slot(key).filter(is_held_by_it).or_else(|| self.subleases.by_request.get(&request).copied())
    }

    /// Returns the slot that a command with this name and token means. The token of a sublease goes with either name.
    pub(super) fn slot_for(&self, key: &LeaseKey, token: u64) -> Option<Slot> {
        let slot = self.slot(key)?;
        if !self.slots.hot(slot).is_placeholder() {
            return Some(slot);
        }
        Some(self.tokens.get(token, &self.slots).filter(|held| self.granted_by(*held) == slot).unwrap_or(slot))
    }

    /// Returns the refusal for a command that would end this token, if it is that of a placeholder.
    pub(super) fn placeholder_stays(&self, slot: Slot, token: u64) -> Option<Refusal> {
        let hot = self.slots.hot(slot);
        if hot.is_placeholder() && hot.token == token { self.held_by_another(slot) } else { None }
    }

    /// Returns the refusal if the sublease for a new request would exceed a limit or a quota. `new` is what the request
    /// adds besides. A request that waits is judged by the number that it gets if all before it take one, and its grant
    /// is not judged again.
    pub(super) fn no_room_for_sublease(
        &self,
        key: &LeaseKey,
        grant: &Grant,
        mut new: Usage,
        context: &ApplyContext,
    ) -> Option<Refusal> {
        let highest = grant.bid.terms.share?.limit.wrapping_sub(1);
        let before = |slot| if self.is_next(slot, grant.bid, NEWEST_WAITER) { 0 } else { self.queue_len(slot) };
        let next = self.slot(key).map_or(0, |slot| self.lowest_free(slot) as usize + before(slot));
        let sublease = sublease_key(key, u32::try_from(next).unwrap_or(u32::MAX).min(highest));
        match self.slot(&sublease) {
            Some(slot) if new.leases == 0 => self.grant_over_quota(slot, grant, context),
            _ => {
                new.leases += 1;
                new.bytes += bytes_of(&sublease.name, [&self.no_labels; 2]);
                new.bytes += holder_bytes(&grant.holder, &grant.holder_data);
                self.namespace_full(key, new.leases).or_else(|| self.over_quota(key, new, new, context))
            }
        }
    }
}

pub(super) fn sublease_key(lease: &LeaseKey, number: u32) -> LeaseKey {
    LeaseKey { namespace: lease.namespace.clone(), name: format!("{}:{number}", lease.name).into() }
}
