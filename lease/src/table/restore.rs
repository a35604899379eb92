//! The methods with which a snapshot is restored. They insert whole leases and rebuild the indexes.

use super::{
    LeaseTable, Waiter,
    index::{
        ended::Ended,
        slots::{Cold, Hot, Mark, Slot},
    },
    requests::RequestKey,
};
use crate::WaiterId;

impl LeaseTable {
    /// Inserts a lease without its waiters. Returns `None` if the table has its name or its live token already.
    pub(crate) fn insert_lease(&mut self, hot: Hot, mut cold: Cold) -> Option<Slot> {
        if self.names.get(&cold.namespace).is_some_and(|names| names.contains_key(&cold.name))
            || (hot.held && self.tokens.get(hot.token, &self.slots).is_some())
        {
            return None;
        }
        cold.labels = self.shared(&cold.labels);
        cold.annotations = self.shared(&cold.annotations);
        let (namespace, name) = (cold.namespace.clone(), cold.name.clone());
        let slot = self.slots.insert(hot, cold);
        self.names.entry(namespace).or_default().insert(name, slot);
        self.charge(slot);
        self.index_work(slot);
        self.yielding += usize::from(hot.mark == Mark::Yields);
        self.placeholders += usize::from(hot.is_placeholder());
        if hot.held && !hot.is_placeholder() {
            self.tokens.insert(slot, &self.slots);
            self.expiries.insert(hot.filed_at, slot);
        }
        Some(slot)
    }

    /// Adds the hold of a restored lease to its group if it has a share or is a shard. A lease precedes its subleases in
    /// a snapshot. Returns false if such a hold is not that of a sublease below a placeholder of its kind.
    pub(crate) fn join_restored_group(&mut self, slot: Slot) -> bool {
        let terms = self.slots.cold(slot).rare().bid.terms;
        if self.slots.hot(slot).is_placeholder() || (terms.share.is_none() && terms.shards == 0) {
            return true;
        }
        let fits = self.as_sublease(slot).is_some_and(|(lease, number, _)| {
            self.slots.hot(lease).is_placeholder()
                && self.slots.cold(lease).rare().bid.terms.shards == terms.shards
                && (terms.shards == 0 || number < terms.shards)
        });
        if fits {
            self.join_group(slot);
        }
        fits
    }

    /// Tells whether a restored waiter agrees with its lease on the number of shards, and is no second place of a worker.
    pub(crate) fn fits_queue(&self, slot: Slot, waiter: &Waiter) -> bool {
        self.shards_in_use(slot).is_none_or(|in_use| in_use == waiter.bid.terms.shards)
            && self.place_of(slot, &waiter.owner()).is_none()
    }

    /// Tells whether every placeholder stands for a sublease or a worker.
    pub(crate) fn are_placeholders_used(&self) -> bool {
        let mut placeholders = self.slots.iter().filter(|(_, hot, _)| hot.is_placeholder());
        placeholders.all(|(slot, _, cold)| cold.rare().subleases > 0 || self.subleases.workers.contains_key(&slot))
    }

    /// Starts the retention of a restored lease if it is idle. The waiters of the lease must have been inserted.
    /// Returns false if another lease has the same timer, which only happens if the snapshot is damaged.
    pub(crate) fn arm_restored_retention(&mut self, slot: Slot) -> bool {
        let free = self.retention_timer(slot).is_none_or(|timer| !self.timers.contains_key(&timer));
        self.arm_retention(slot);
        free
    }

    /// Tells whether the table already has a timer of a waiter with this id.
    pub(crate) fn has_timers_of(&self, id: WaiterId, waiter: &Waiter) -> bool {
        waiter.timers(id).any(|timer| self.timers.contains_key(&timer))
    }

    pub(crate) fn is_waiting(&self, request: RequestKey) -> bool {
        self.requests.contains_key(&request)
    }

    /// Tells whether a request that is said to have ended holds a lease or waits for one.
    pub(crate) fn is_live(&self, ended: &Ended) -> bool {
        self.tokens.get(ended.token, &self.slots).is_some() || self.requests.contains_key(&ended.request)
    }
}
