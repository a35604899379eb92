//! A copy of the leases at one revision, which can be listed page by page while the table changes.

use std::{collections::BTreeMap, ops::Range};

use super::state::LeaseTable;
use crate::{
    index::{
        slots::{Cold, Hot, Slot, Slots},
        view,
    },
    types::{Attachment, Kind, Labels, LeaseState, LeaseTime, LeaseView, Scope, Selector, Standing, split_sublease},
};

/// The leases of a table at one revision. [`LeaseTable::leases`] makes it cheaply; its own methods can be slow and are
/// meant for another thread than the one that applies entries.
#[derive(Debug)]
pub struct Leases {
    clock: LeaseTime,
    revision: u64,
    slots: Slots,
    /// The number of waiters of each lease that has any.
    waiters: BTreeMap<Slot, usize>,
}

impl Leases {
    /// Returns the number of the newest change that the leases include.
    #[must_use]
    pub const fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns the lease clock at this revision.
    #[must_use]
    pub const fn clock(&self) -> LeaseTime {
        self.clock
    }

    /// Returns the places that the leases of a scope have in the order of namespace and name. The first call sorts all
    /// leases, unless that was done since a lease was last created or deleted.
    #[must_use]
    pub fn places(&self, scope: &Scope) -> Range<usize> {
        let order = self.slots.order();
        match scope {
            Scope::All => 0..order.len(),
            Scope::Namespace(namespace) => {
                let start = order.partition_point(|slot| self.slots.cold(*slot).namespace < *namespace);
                start..start + order[start..].partition_point(|slot| self.slots.cold(*slot).namespace == *namespace)
            }
        }
    }

    /// Returns the leases at these places that match the selector, each with its place. Places beyond the last lease
    /// are ignored.
    pub fn matching(&self, places: Range<usize>, selector: &Selector) -> impl Iterator<Item = (usize, LeaseView)> {
        let there = self.slots.order().iter().enumerate().take(places.end).skip(places.start);
        there.filter(|(_, slot)| self.slots.cold(**slot).is_selected_by(selector)).map(|(place, slot)| {
            let waiters = self.waiters.get(slot).copied().unwrap_or(0);
            (place, view::lease(self.slots.hot(*slot), self.slots.cold(*slot), waiters, self.clock))
        })
    }

    /// Returns all leases but subleases, in no particular order. Nothing is sorted or copied.
    pub fn iter(&self) -> impl Iterator<Item = LeaseRef<'_>> {
        self.all().filter(|lease| split_sublease(&lease.cold.name).is_none())
    }

    /// Returns all subleases, held or not, in no particular order.
    pub fn subleases(&self) -> impl Iterator<Item = LeaseRef<'_>> {
        self.all().filter(|lease| split_sublease(&lease.cold.name).is_some())
    }

    fn all(&self) -> impl Iterator<Item = LeaseRef<'_>> {
        self.slots.iter().map(|(slot, hot, cold)| LeaseRef { leases: self, slot, hot, cold })
    }

    /// Returns approximately how many bytes this copy keeps in memory that a newer one does not share: the blocks that
    /// have changed in between.
    #[must_use]
    pub fn bytes_not_shared_with(&self, newer: &Self) -> usize {
        self.slots.bytes_not_shared_with(&newer.slots)
    }
}

/// One lease of [`Leases`]. It has the fields by which leases are searched, and costs nothing to make.
#[derive(Clone, Copy, Debug)]
pub struct LeaseRef<'a> {
    leases: &'a Leases,
    slot: Slot,
    hot: &'a Hot,
    cold: &'a Cold,
}

impl<'a> LeaseRef<'a> {
    /// Returns the namespace and the name.
    #[must_use]
    pub fn key(&self) -> (&'a str, &'a str) {
        (&self.cold.namespace, &self.cold.name)
    }

    /// Returns the labels.
    #[must_use]
    pub fn labels(&self) -> &'a Labels {
        &self.cold.labels
    }

    /// Returns the present holder, or else the last one.
    #[must_use]
    pub fn newest_holder(&self) -> Option<&'a str> {
        self.cold.holder.as_deref()
    }

    /// Returns whether the lease is held, free or expired.
    #[must_use]
    pub const fn state(&self) -> LeaseState {
        view::state(self.hot)
    }

    /// Returns the milliseconds until the hold expires, and those of its whole duration. `None`: nobody holds the
    /// lease.
    #[must_use]
    pub fn time_left(&self) -> Option<(u64, u32)> {
        let now = self.leases.clock;
        self.hot.held.then(|| (self.hot.shown_deadline(now).remaining_at(now), self.hot.duration_ms))
    }

    /// Returns how the lease is shared, and whether its holder yields.
    #[must_use]
    pub fn standing(&self) -> Standing {
        view::standing(self.hot, self.cold, self.leases.clock)
    }

    /// Returns the revision at which the lease's last hold ended, if one has.
    #[must_use]
    pub fn last_end_revision(&self) -> Option<u64> {
        self.cold.past_holds().last().map(|past| past.hold().end_revision)
    }

    /// Returns the number of waiters, detached ones included.
    #[must_use]
    pub fn waiters(&self) -> usize {
        self.leases.waiters.get(&self.slot).copied().unwrap_or(0)
    }

    /// Returns the attachment, if the lease has one.
    #[must_use]
    pub fn attachment(&self) -> Option<&'a Attachment> {
        self.cold.attached.as_deref().map(|attached| &*attached.attachment)
    }

    /// Returns a copy with all fields.
    #[must_use]
    pub fn to_lease(&self) -> LeaseView {
        view::lease(self.hot, self.cold, self.waiters(), self.leases.clock)
    }

    /// Tells whether the lease is used as a job or as a group.
    #[must_use]
    pub fn is_of_kind(&self, kind: Kind) -> bool {
        self.cold.is_of_kind(kind)
    }

    /// Tells whether the lease has waiters, of which none takes over.
    #[must_use]
    pub fn is_unelected(&self) -> bool {
        view::is_unelected(self.hot, self.cold, self.waiters())
    }
}

impl LeaseTable {
    /// Returns the leases with a job record and the groups, in no particular order. The iterator needs the table no
    /// more.
    pub fn jobs_and_groups(&self) -> impl Iterator<Item = LeaseView> + use<> {
        let slots = self.extensions.jobs_and_groups();
        // A copy of the table makes the next write to each chunk copy that.
        let leases = (!slots.is_empty()).then(|| self.leases());
        slots.into_iter().filter_map(move |slot| {
            let leases = leases.as_ref()?;
            Some(LeaseRef { leases, slot, hot: leases.slots.hot(slot), cold: leases.slots.cold(slot) }.to_lease())
        })
    }

    /// Returns the leases as they are now. Later entries do not change them. This takes far less time than copying
    /// them, because the copy shares its memory with the table until a lease changes.
    #[must_use]
    pub fn leases(&self) -> Leases {
        let waiters = self.store.queues().iter().map(|(slot, queue)| (*slot, queue.len())).collect();
        Leases { clock: self.store.clock, revision: self.store.counter, slots: self.store.slots.share(), waiters }
    }
}
