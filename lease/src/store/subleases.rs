//! The indexes of subleases. `core/subleases.rs` explains what they are.

use std::{ops::Bound, sync::Arc};

use super::state::Store;
use crate::{
    index::{
        groups::{Group, Numbers},
        slots::Slot,
    },
    types::{LeaseKey, Share, digest::RequestKey, split_sublease},
};

/// A sublease that is held.
#[derive(Clone, Copy)]
pub(crate) struct HeldSublease {
    pub(crate) parent: Slot,
    pub(crate) number: u32,
    pub(super) share: Share,
}

/// The share of a sublease that an extension has granted: like a read lock, it has no limit.
const UNLIMITED: Share = Share { limit: 0, weight: 1 };

pub(crate) fn sublease_key(lease: &LeaseKey, number: u32) -> LeaseKey {
    LeaseKey { namespace: lease.namespace.clone(), name: format!("{}:{number}", lease.name).into() }
}

impl Store {
    /// Returns `None` unless the slot is that of a sublease, and held.
    pub(crate) fn as_sublease(&self, slot: Slot) -> Option<HeldSublease> {
        let cold = self.cold(slot);
        let options = &cold.extra().options;
        let share = match options.terms.share {
            Some(share) => share,
            None if options.is_persistent() && !self.hot(slot).is_placeholder() => UNLIMITED,
            None => return None,
        };
        let (name, number) = split_sublease(&cold.name)?;
        let parent = *self.names.get(&cold.namespace)?.get(name)?;
        Some(HeldSublease { parent, number, share })
    }

    /// Returns the lease whose queue has granted the hold in a slot: the parent of a sublease, or else the lease
    /// itself.
    pub(crate) fn queue_of(&self, slot: Slot) -> Slot {
        self.as_sublease(slot).map_or(slot, |sublease| sublease.parent)
    }

    /// Returns the key of the lease to which a sublease belongs, held or not. Returns `None` for any other lease.
    pub(super) fn parent_key(&self, slot: Slot) -> Option<LeaseKey> {
        let cold = self.cold(slot);
        let (name, _) = split_sublease(&cold.name)?;
        Some(LeaseKey { namespace: cold.namespace.clone(), name: name.into() })
    }

    /// Returns the lease that a command with this name and token means. A sublease's token also goes with the name of
    /// its parent.
    pub(crate) fn slot_for(&self, key: &LeaseKey, token: u64) -> Option<Slot> {
        let slot = self.slot(key)?;
        if self.hot(slot).is_placeholder()
            && let Some(sublease) = self.slot_of_token(token)
            && self.queue_of(sublease) == slot
        {
            return Some(sublease);
        }
        Some(slot)
    }

    /// Returns the lease or the sublease that a request holds.
    pub(crate) fn held_by_request(&self, key: &LeaseKey, request: RequestKey) -> Option<Slot> {
        if let Some(slot) = self.slot(key)
            && self.hot(slot).held
            && self.cold(slot).request.key == request
        {
            return Some(slot);
        }
        self.sublease_of_request(request)
    }

    pub(crate) fn sublease_of_request(&self, request: RequestKey) -> Option<Slot> {
        self.sublease_requests.get(&request).copied()
    }

    /// Tells whether a lease is shared by permits or read locks.
    pub(crate) fn is_semaphore(&self, slot: Slot) -> bool {
        self.hot(slot).is_placeholder() && !self.options(slot).is_persistent()
    }

    pub(crate) fn has_held_subleases(&self, parent: Slot) -> bool {
        self.subleases.contains_key(&parent)
    }

    /// Tells whether the subleases that are held leave room for this share.
    pub(crate) fn has_room_for_share(&self, parent: Slot, share: Share) -> bool {
        self.subleases.get(&parent).is_none_or(|held| held.has_room_for(share))
    }

    /// Returns the numbers of the subleases that are held, or `None` if there are none.
    pub(crate) fn held_numbers(&self, parent: Slot) -> Option<&Numbers> {
        Some(&self.subleases.get(&parent)?.numbers)
    }

    pub(crate) fn lowest_free_number(&self, parent: Slot) -> u32 {
        self.held_numbers(parent).map_or(0, Numbers::lowest_free)
    }

    /// Returns how many subleases of a lease exist with a number below `end`. With an owner, only its own count.
    pub(crate) fn existing_subleases(&self, lease: &LeaseKey, owner: Option<&Arc<str>>, end: u32) -> u64 {
        self.census.below(lease, owner, end)
    }

    /// Returns the number of subleases that are held, of all leases.
    pub(crate) fn subleases_held(&self) -> u64 {
        self.subleases.values().map(|held| u64::from(held.len())).sum()
    }

    /// Returns the subleases of a lease, held or not, in the order of their names.
    pub(crate) fn subleases_of(&self, parent: Slot) -> impl Iterator<Item = Slot> {
        let cold = self.cold(parent);
        let first = format!("{}:", cold.name);
        // The semicolon is the character after the colon.
        let end = format!("{};", cold.name);
        let range = (Bound::Included(&*first), Bound::Excluded(&*end));
        self.names[&cold.namespace].range::<str, _>(range).map(|(_, slot)| *slot)
    }

    /// Adds a new hold to the indexes, if it is that of a sublease.
    pub(crate) fn index_sublease(&mut self, slot: Slot) {
        let Some(HeldSublease { parent, number, share }) = self.as_sublease(slot) else { return };
        self.subleases.entry(parent).or_default().insert(number, share);
        if !self.options(slot).is_persistent() {
            self.sublease_requests.insert(self.cold(slot).request.key, slot);
        }
        self.copy_sublease_count(parent);
    }

    /// Removes a hold from the indexes before it ends, if it is that of a sublease.
    pub(crate) fn unindex_sublease(&mut self, slot: Slot) {
        let Some(HeldSublease { parent, number, share }) = self.as_sublease(slot) else { return };
        let request = self.cold(slot).request.key;
        self.sublease_requests.remove(&request);
        if let Some(held) = self.subleases.get_mut(&parent) {
            held.remove(number, share);
            if held.len() == 0 {
                self.subleases.remove(&parent);
            }
        }
        self.copy_sublease_count(parent);
    }

    /// Copies the number of held subleases into the slot of their parent, where frozen copies of the table find it.
    fn copy_sublease_count(&mut self, parent: Slot) {
        let held = self.subleases.get(&parent).map_or(0, Group::len);
        if self.hot(parent).is_placeholder() {
            self.slots.cold_mut(parent).change_extra(|extra| extra.subleases = held);
        }
    }
}
