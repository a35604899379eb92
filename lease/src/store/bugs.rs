//! What deliberate bugs (`crate::bugs`) need of the store. Only builds with `--cfg tenure_bugs` have it.

use super::state::Store;
use crate::{index::slots::Slot, types::LeaseTime};

impl Store {
    /// Sets the deadline of a hold, even to an earlier time.
    pub(crate) fn force_deadline(&mut self, slot: Slot, deadline: LeaseTime) {
        self.slots.hot_mut(slot).deadline = deadline;
        self.reindex_expiry(slot);
    }

    /// Gives every hold its full duration again.
    pub(crate) fn reset_deadlines(&mut self) {
        let held: Vec<Slot> = self.slots.iter().filter(|(_, hot, _)| hot.held).map(|(slot, ..)| slot).collect();
        for slot in held {
            let hot = self.slots.hot_mut(slot);
            hot.deadline = hot.deadline.max(self.clock.after(u64::from(hot.duration_ms)));
        }
    }
}
