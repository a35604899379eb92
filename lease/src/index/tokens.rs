//! The index of live tokens. It stores only slot numbers and reads the tokens from the slots, so that a million tokens
//! take 10 MB instead of 35.

use hashbrown::HashTable;

use super::slots::{Slot, Slots};
use crate::types::digest::hash_number;

/// The slots of all live tokens, by token. Every method needs the slots that have the tokens.
#[derive(Debug, Default)]
pub(crate) struct Tokens(HashTable<Slot>);

impl Tokens {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn get(&self, token: u64, slots: &Slots) -> Option<Slot> {
        self.0.find(hash_number(token), |slot| slots.hot(*slot).token == token).copied()
    }

    /// Inserts the present token of a slot. The index must not have it yet.
    pub(crate) fn insert(&mut self, slot: Slot, slots: &Slots) {
        let token = slots.hot(slot).token;
        assert!(self.get(token, slots).is_none(), "a token is granted once");
        self.0.insert_unique(hash_number(token), slot, |slot| hash_number(slots.hot(*slot).token));
    }

    /// Removes the present token of a slot.
    pub(crate) fn remove(&mut self, slot: Slot, slots: &Slots) {
        let entry = self.0.find_entry(hash_number(slots.hot(slot).token), |other| *other == slot);
        entry.expect("a live token is in the index").remove();
    }
}
