//! The expiry index: all holds, ordered by time and then by token. Inserting or removing a hold visits no other one.
//!
//! The holds that are filed under the same time form a linked list through their slots. A list is sorted by token when
//! its first hold is asked for, and again if holds were added since. The index itself is local to a replica, like slot
//! numbers, but the order in which holds come out is the same on every replica.

use std::collections::{BTreeMap, btree_map::Entry};

use super::slots::Slot;
use crate::types::LeaseTime;

/// The value that stands for no slot.
const NONE: Slot = Slot::MAX;

#[derive(Debug, Default)]
pub(crate) struct Expiries {
    instants: BTreeMap<LeaseTime, List>,
    /// The links of each slot. They are valid only while the slot is filed.
    links: Vec<Link>,
    len: usize,
}

#[derive(Clone, Copy, Debug)]
struct List {
    first: Slot,
    sorted: bool,
}

#[derive(Clone, Copy, Debug)]
struct Link {
    before: Slot,
    after: Slot,
}

impl Expiries {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Returns the earliest time under which a hold is filed.
    pub(crate) fn first(&self) -> Option<LeaseTime> {
        self.instants.first_key_value().map(|(at, _)| *at)
    }

    /// Returns the first hold and the time under which it is filed. `token` returns the token of a slot.
    pub(crate) fn next(&mut self, token: impl Fn(Slot) -> u64) -> Option<(LeaseTime, Slot)> {
        let mut entry = self.instants.first_entry()?;
        let (at, list) = (*entry.key(), entry.get_mut());
        if !list.sorted {
            let mut slots: Vec<Slot> = follow(&self.links, list.first).collect();
            slots.sort_unstable_by_key(|slot| token(*slot));
            for (n, slot) in slots.iter().enumerate() {
                let before = n.checked_sub(1).map_or(NONE, |n| slots[n]);
                self.links[*slot as usize] = Link { before, after: slots.get(n + 1).copied().unwrap_or(NONE) };
            }
            *list = List { first: slots[0], sorted: true };
        }
        Some((at, list.first))
    }

    /// Files a hold under a time. The slot must not be filed yet.
    pub(crate) fn insert(&mut self, at: LeaseTime, slot: Slot) {
        let place = slot as usize;
        if self.links.len() <= place {
            self.links.resize(place + 1, Link { before: NONE, after: NONE });
        }
        let after = match self.instants.entry(at) {
            Entry::Vacant(entry) => {
                entry.insert(List { first: slot, sorted: true });
                NONE
            }
            Entry::Occupied(mut entry) => {
                let others = entry.insert(List { first: slot, sorted: false });
                self.links[others.first as usize].before = slot;
                others.first
            }
        };
        self.links[place] = Link { before: NONE, after };
        self.len += 1;
    }

    /// Removes a hold. `at` must be the time under which it is filed.
    pub(crate) fn remove(&mut self, at: LeaseTime, slot: Slot) {
        let Link { before, after } = self.links[slot as usize];
        if after != NONE {
            self.links[after as usize].before = before;
        }
        if before != NONE {
            self.links[before as usize].after = after;
        } else if after == NONE {
            let list = self.instants.remove(&at);
            assert!(list.is_some_and(|list| list.first == slot), "a hold is filed under this time");
        } else {
            let list = self.instants.get_mut(&at).filter(|list| list.first == slot);
            list.expect("a hold is filed under this time").first = after;
        }
        self.len -= 1;
    }

    /// Tells whether a hold is filed under a time. Only the check of invariants uses this.
    pub(crate) fn is_filed(&self, at: LeaseTime, slot: Slot) -> bool {
        self.instants.get(&at).is_some_and(|list| follow(&self.links, list.first).any(|other| other == slot))
    }
}

fn follow(links: &[Link], first: Slot) -> impl Iterator<Item = Slot> {
    std::iter::successors(Some(first), |slot| Some(links[*slot as usize].after).filter(|after| *after != NONE))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the token of a slot. Higher slots have lower tokens.
    fn token(slot: Slot) -> u64 {
        1_000 - u64::from(slot)
    }

    fn drain(expiries: &mut Expiries) -> Vec<(u64, Slot)> {
        let mut order = Vec::new();
        while let Some((at, slot)) = expiries.next(token) {
            expiries.remove(at, slot);
            order.push((at.0, slot));
        }
        order
    }

    #[test]
    fn holds_come_out_by_time_and_then_by_token() {
        let mut expiries = Expiries::default();
        for (at, slot) in [(20, 3), (10, 1), (20, 7), (10, 5), (10, 2), (20, 0), (5, 9)] {
            expiries.insert(LeaseTime(at), slot);
        }
        assert_eq!((expiries.len(), expiries.first()), (7, Some(LeaseTime(5))));
        assert_eq!(drain(&mut expiries), [(5, 9), (10, 5), (10, 2), (10, 1), (20, 7), (20, 3), (20, 0)]);
        assert_eq!((expiries.len(), expiries.first()), (0, None));
    }

    #[test]
    fn any_hold_of_a_list_can_be_removed_at_any_time() {
        for gone in 0..5 {
            let mut expiries = Expiries::default();
            for slot in 0..5 {
                expiries.insert(LeaseTime(10), slot);
            }
            // The first call sorts the list, and the insertion after it unsorts the list again.
            assert_eq!(expiries.next(token), Some((LeaseTime(10), 4)));
            expiries.insert(LeaseTime(10), 6);
            expiries.remove(LeaseTime(10), gone);
            assert!(!expiries.is_filed(LeaseTime(10), gone) && expiries.is_filed(LeaseTime(10), (gone + 1) % 5));
            let left: Vec<_> =
                [6, 4, 3, 2, 1, 0].into_iter().filter(|slot| *slot != gone).map(|slot| (10, slot)).collect();
            assert_eq!(drain(&mut expiries), left);
        }
    }

    #[test]
    fn slot_can_be_filed_again_under_another_time() {
        let mut expiries = Expiries::default();
        for slot in [2, 0, 1] {
            expiries.insert(LeaseTime(10), slot);
        }
        expiries.remove(LeaseTime(10), 0);
        expiries.insert(LeaseTime(11), 0);
        assert_eq!(drain(&mut expiries), [(10, 2), (10, 1), (11, 0)]);
    }
}
