//! Finds the leases that are to be deleted: idle ones after their retention time, and orphans at once.
//!
//! An orphan is a free sublease whose parent was deleted. It counts for quotas, and no client would delete it.
//!
//! **Invariant**: `orphaned` has every lease that has left an orphan. Any other lease in it must have no effect,
//! because a table that was restored from a snapshot does not have it.

use super::{state::Store, subleases::sublease_key};
use crate::{
    index::{
        slots::Slot,
        timer::{Timer, TimerKind},
    },
    types::LeaseKey,
};

impl Store {
    /// Starts the retention timer of a lease, if it has neither a holder nor waiters.
    pub(crate) fn start_retention(&mut self, slot: Slot) {
        let Some(timer) = self.retention_timer(slot) else { return };
        self.timers.insert(timer, slot);
        if let Some(parent) = self.parent_key(slot) {
            self.update_orphans(parent);
        }
    }

    /// Stops the retention timer of a lease. Call this before changing any field on which the timer depends.
    pub(crate) fn stop_retention(&mut self, slot: Slot) {
        if let Some(timer) = self.retention_timer(slot) {
            self.timers.remove(&timer);
        }
    }

    /// Returns the retention timer that a lease must have in its current state.
    pub(super) fn retention_timer(&self, slot: Slot) -> Option<Timer> {
        if !self.is_idle(slot) {
            return None;
        }
        let cold = self.cold(slot);
        let at = cold.idle_since.after(cold.retention_ms()?);
        Some(Timer { at, kind: TimerKind::Retention, id: cold.create_revision })
    }

    /// Notes whether a lease is gone and has left orphans.
    pub(super) fn update_orphans(&mut self, lease: LeaseKey) {
        if self.orphan_of(&lease).is_some() {
            self.orphaned.insert(lease);
        } else {
            self.orphaned.remove(&lease);
        }
    }

    fn orphan_of(&self, lease: &LeaseKey) -> Option<Slot> {
        if self.slot(lease).is_some() {
            return None;
        }
        let mut subleases = self.census.numbers(lease).filter_map(|number| self.slot(&sublease_key(lease, number)));
        // Only a caller that does not check names can use a sublease without its lease.
        subleases.find(|slot| self.retention_timer(*slot).is_some())
    }

    /// Tells whether the next entry may have orphans to delete.
    pub(crate) fn may_have_orphans(&self) -> bool {
        self.rules.deletes_orphans && !self.orphaned.is_empty()
    }

    /// Returns the next orphan to delete.
    pub(crate) fn first_orphan(&mut self) -> Option<Slot> {
        while self.may_have_orphans() {
            if let Some(orphan) = self.orphan_of(self.orphaned.first()?) {
                return Some(orphan);
            }
            self.orphaned.pop_first();
        }
        None
    }
}
