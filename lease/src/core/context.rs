//! The table while one log entry is applied to it, and what the entry has produced so far.

use std::sync::Arc;

use crate::{
    extensions::Extensions,
    index::slots::Slot,
    store::{NewLease, Store},
    types::{
        Applied, Event, EventKind, Hold, Labels, LeaseKey, LeaseView, Notice, NoticeKind, Sender, SessionId,
        UnixMillis, WaiterId,
    },
};

/// The most timers and grants that one entry runs besides its commands, so that no entry blocks a replica for long.
const MAX_STEPS_PER_ENTRY: usize = 2000;

pub(crate) struct Context<'a> {
    pub(crate) store: &'a mut Store,
    pub(crate) extensions: &'a mut Extensions,
    /// The Raft leader's wall clock. The core only stores it for display.
    pub(crate) wall: UnixMillis,
    /// The sender of the command that is being applied.
    pub(crate) sender: Sender,
    /// The labels that the current change has replaced. The event of the change takes them.
    pub(crate) previous_labels: Option<Arc<Labels>>,
    pub(crate) applied: Applied,
    /// True if a watch of this replica wants events for renewals.
    pub(crate) want_renewals: bool,
    steps_left: usize,
}

impl<'a> Context<'a> {
    pub(crate) fn new(store: &'a mut Store, extensions: &'a mut Extensions, wall: UnixMillis) -> Self {
        Self {
            store,
            extensions,
            wall,
            sender: Sender::default(),
            previous_labels: None,
            applied: Applied::default(),
            want_renewals: false,
            steps_left: MAX_STEPS_PER_ENTRY,
        }
    }

    pub(crate) const fn principal(&self) -> Option<&Arc<str>> {
        self.sender.principal.as_ref()
    }

    /// Tells whether the entry has used up its steps. A caller that then leaves work undone calls [`Self::defer`].
    pub(crate) const fn is_out_of_steps(&self) -> bool {
        self.steps_left == 0
    }

    pub(crate) const fn spend_steps(&mut self, steps: usize) {
        self.steps_left = self.steps_left.saturating_sub(steps);
    }

    /// Reports that work is left for the next entry. The server sees that from the overdue `LeaseTable::next_timer`.
    pub(crate) const fn defer(&mut self) {
        self.applied.more_expiries = true;
    }

    /// Creates a lease for the sender, as part of the change `revision`.
    pub(crate) fn create(&mut self, key: &LeaseKey, new: &NewLease<'_>, revision: u64) -> Slot {
        self.store.create(key, new, self.sender.principal.clone(), self.wall, revision)
    }

    /// Removes a lease that has neither a holder nor waiters. The caller records the event.
    pub(crate) fn remove_lease(&mut self, slot: Slot) {
        self.store.remove_lease(slot);
        self.extensions.lease_removed(slot);
    }

    /// Sends a message to a waiter. Every replica sees it, and the one with this session writes it to the waiter's
    /// stream.
    pub(crate) fn notify(&mut self, session: SessionId, waiter: WaiterId, kind: NoticeKind) {
        self.applied.notices.push(Notice { session, waiter, kind });
    }

    /// Records the event of the newest change, for watches. `ended` is the hold that the change has ended, if any.
    pub(crate) fn record(&mut self, kind: EventKind, lease: LeaseView, ended: Option<Hold>) {
        let revision = self.store.counter;
        assert!(self.store.tail.newest().is_none_or(|newest| newest < revision), "a change has at most one event");
        let previous_labels = self.previous_labels.take();
        let event = lease.map(|lease| Arc::new(Event { revision, kind, lease, ended, previous_labels }));
        self.store.tail.push(event.clone());
        if !self.store.follows_first_rules() {
            self.store.tail.bound_bytes();
        }
        self.applied.events.push(event);
    }

    /// Records that the change `revision` has edited a lease.
    pub(crate) fn record_update(&mut self, slot: Slot, revision: u64) {
        self.store.slots.hot_mut(slot).renew_revision = revision;
        self.store.slots.cold_mut(slot).revision = revision;
        self.record(EventKind::Updated, self.store.view(slot), None);
    }

    /// Reports a renewal to the watches of this replica. Renewals are too many to store as events.
    pub(crate) fn report_renewal(&mut self, slot: Slot) {
        let lease = self.store.view(slot);
        let revision = lease.renew_revision;
        let kind = EventKind::Renewed;
        let event = lease.map(|lease| Arc::new(Event { revision, kind, lease, ended: None, previous_labels: None }));
        self.applied.events.push(event);
    }
}
