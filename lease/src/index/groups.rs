//! The held subleases of one lease: their numbers, weights and limits. Every operation takes logarithmic time, and all
//! of it follows from the slots.

use std::collections::{BTreeMap, btree_map::Entry};

use crate::types::Share;

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Group {
    pub(crate) numbers: Numbers,
    /// The number of holders that have named each limit other than 0.
    limits: BTreeMap<u32, u32>,
    weight: u64,
    len: u32,
}

impl Group {
    pub(crate) const fn len(&self) -> u32 {
        self.len
    }

    /// Tells whether the weights, with this one, stay within the smallest limit that it or any holder has named.
    pub(crate) fn has_room_for(&self, share: Share) -> bool {
        let mut smallest = self.limits.keys().next().copied();
        // A newcomer with a larger limit breaks the promise to those who hold.
        if bug!("bug_own_limit_only") {
            smallest = None;
        }
        let weight = self.weight + u64::from(share.weight);
        smallest.into_iter().chain([share.limit]).all(|limit| limit == 0 || weight <= u64::from(limit))
    }

    /// Adds the holder of a number that is free.
    pub(crate) fn insert(&mut self, number: u32, share: Share) {
        self.numbers.insert(number);
        if share.limit != 0 {
            *self.limits.entry(share.limit).or_default() += 1;
        }
        self.weight += u64::from(share.weight);
        self.len += 1;
    }

    /// Removes a holder that was inserted with this number and share.
    pub(crate) fn remove(&mut self, number: u32, share: Share) {
        self.numbers.remove(number);
        if let Entry::Occupied(mut holders) = self.limits.entry(share.limit) {
            *holders.get_mut() -= 1;
            if *holders.get() == 0 {
                holders.remove();
            }
        }
        self.weight -= u64::from(share.weight);
        self.len -= 1;
    }
}

/// The numbers that are taken.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Numbers {
    /// The runs from a first number to a last one. No two runs touch.
    runs: BTreeMap<u32, u32>,
}

impl Numbers {
    pub(crate) fn lowest_free(&self) -> u32 {
        self.runs.get(&0).map_or(0, |last| last.saturating_add(1))
    }

    /// Adds a number that is free.
    pub(crate) fn insert(&mut self, number: u32) {
        let last = number.checked_add(1).and_then(|next| self.runs.remove(&next)).unwrap_or(number);
        let before = self.runs.range(..number).next_back().filter(|(_, end)| **end + 1 == number);
        let first = before.map_or(number, |(first, _)| *first);
        self.runs.insert(first, last);
    }

    /// Removes a number that is taken.
    pub(crate) fn remove(&mut self, number: u32) {
        let (&first, &last) = self.runs.range(..=number).next_back().expect("a held sublease is in its group");
        self.runs.remove(&first);
        if first < number {
            self.runs.insert(first, number - 1);
        }
        if number < last {
            self.runs.insert(number + 1, last);
        }
    }
}
