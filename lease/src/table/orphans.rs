//! The free subleases of a lease that is gone. They count for quotas, and no call deletes them, so the table does.
//!
//! **Invariant**: `orphaned` has every lease that has left such a sublease. Any further one in it has no effect, because
//! a table that was restored from a snapshot does not have it.

use super::{ApplyContext, LeaseTable, index::slots::Slot, subleases::sublease_key};
use crate::{LeaseKey, split_sublease};

impl LeaseTable {
    /// Notes whether a lease is gone and has left subleases behind.
    pub(super) fn note_orphans(&mut self, lease: LeaseKey) {
        if self.first_orphan(&lease).is_some() {
            self.orphaned.insert(lease);
        } else {
            self.orphaned.remove(&lease);
        }
    }

    /// Returns the key of the lease to which a sublease belongs, or `None` for any other lease.
    pub(super) fn parent_key(&self, slot: Slot) -> Option<LeaseKey> {
        let cold = self.slots.cold(slot);
        split_sublease(&cold.name).map(|(name, _)| LeaseKey { namespace: cold.namespace.clone(), name: name.into() })
    }

    fn first_orphan(&self, lease: &LeaseKey) -> Option<Slot> {
        if self.slot(lease).is_some() {
            return None;
        }
        let mut subleases = self.census.numbers(lease).filter_map(|number| self.slot(&sublease_key(lease, number)));
        // Only a caller that does not check names can use a sublease without its lease.
        subleases.find(|slot| self.retention_timer(*slot).is_some())
    }

    /// Returns a lease whose subleases the next entry may have to delete.
    pub(super) fn first_orphaned(&self) -> Option<&LeaseKey> {
        self.orphaned.first().filter(|_| self.has_safeguards())
    }

    /// Deletes such subleases with the steps that an entry has left.
    pub(super) fn remove_orphans(&mut self, context: &mut ApplyContext) {
        while let Some(lease) = self.first_orphaned() {
            match self.first_orphan(lease) {
                None => drop(self.orphaned.pop_first()),
                Some(_) if context.steps_left == 0 => {
                    context.applied.more_expiries = true;
                    break;
                }
                Some(slot) => {
                    context.steps_left -= 1;
                    self.end_retention(slot, context);
                }
            }
        }
    }
}
