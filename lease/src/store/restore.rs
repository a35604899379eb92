//! Inserts the leases of a snapshot, and detects the damage that would break an index.

use super::state::Store;
use crate::{
    index::{
        queue::Waiter,
        request::Ended,
        slots::{Cold, Hot, Slot},
    },
    types::WaiterId,
};

impl Store {
    /// Inserts a lease without its waiters. Returns `None` if the table has its name or its live token already.
    pub(crate) fn restore_lease(&mut self, hot: Hot, mut cold: Cold) -> Option<Slot> {
        if self.names.get(&cold.namespace).is_some_and(|names| names.contains_key(&cold.name))
            || (hot.held && self.slot_of_token(hot.token).is_some())
        {
            return None;
        }
        cold.labels = self.shared_labels(Some(&cold.labels));
        cold.annotations = self.shared_labels(Some(&cold.annotations));
        let slot = self.insert_lease(hot, cold);
        if hot.held {
            self.index_hold(slot);
        }
        Some(slot)
    }

    /// Indexes the hold of a restored lease if it has a share or is a shard. A lease precedes its subleases in a
    /// snapshot. Returns false if such a hold is not that of a sublease below a placeholder of its kind.
    pub(crate) fn restore_sublease(&mut self, slot: Slot) -> bool {
        let terms = self.options(slot).terms;
        if self.hot(slot).is_placeholder() || (terms.share.is_none() && terms.shards == 0) {
            return true;
        }
        let fits = self.as_sublease(slot).is_some_and(|sublease| {
            self.hot(sublease.parent).is_placeholder()
                && self.options(sublease.parent).terms.shards == terms.shards
                && (terms.shards == 0 || sublease.number < terms.shards)
        });
        if fits {
            self.index_sublease(slot);
        }
        fits
    }

    /// Starts the retention of a restored lease if it is idle. The waiters of the lease must have been inserted.
    /// Returns false if another lease has the same timer, which only happens if the snapshot is damaged.
    pub(crate) fn restore_retention(&mut self, slot: Slot) -> bool {
        let is_new = self.retention_timer(slot).is_none_or(|timer| !self.timers.contains_key(&timer));
        self.start_retention(slot);
        is_new
    }

    /// Tells whether the table already has a timer of a waiter with this id.
    pub(crate) fn has_timers_of(&self, id: WaiterId, waiter: &Waiter) -> bool {
        waiter.timers(id).any(|timer| self.timers.contains_key(&timer))
    }

    /// Tells whether a request that is said to have ended holds a lease or waits for one.
    pub(crate) fn is_live(&self, ended: &Ended) -> bool {
        self.slot_of_token(ended.token).is_some() || self.waiting(ended.request).is_some()
    }
}
