//! Adds and removes waiters and sessions, together with their timers and their entries in the indexes.

use std::sync::Arc;

use super::state::Store;
use crate::{
    index::{queue::Waiter, session::Session, slots::Slot},
    types::{SessionId, WaiterId},
};

/// The slot of a timer that belongs to no lease.
const NO_SLOT: Slot = 0;

impl Store {
    /// Inserts a waiter, whose session must exist.
    pub(crate) fn insert_waiter(&mut self, slot: Slot, id: WaiterId, waiter: Waiter) {
        let session = self.sessions.get_mut(&waiter.session).expect("a waiter has a session");
        session.waiters.insert(id, slot);
        self.usage.set_waiter(&waiter, self.slots.cold(slot), true);
        for timer in waiter.timers(id) {
            self.timers.insert(timer, slot);
        }
        let before = self.waiting.insert(waiter.request.key, (id, slot));
        assert!(before.is_none(), "a request waits once");
        Arc::make_mut(self.queues.entry(slot).or_default()).insert(id, waiter);
    }

    pub(crate) fn remove_waiter(&mut self, slot: Slot, id: WaiterId) -> Waiter {
        let queue = self.queues.get_mut(&slot).expect("a waiter has a queue");
        let waiter = Arc::make_mut(queue).remove(id).expect("only a waiter can leave the queue");
        if queue.len() == 0 {
            self.queues.remove(&slot);
        }
        for timer in waiter.timers(id) {
            self.timers.remove(&timer);
        }
        self.waiting.remove(&waiter.request.key);
        self.usage.set_waiter(&waiter, self.slots.cold(slot), false);
        if let Some(session) = self.sessions.get_mut(&waiter.session) {
            session.waiters.remove(&id);
            // A lapsed session is kept only for its waiters.
            if session.lapsed && session.waiters.is_empty() {
                self.sessions.remove(&waiter.session);
            }
        }
        waiter
    }

    /// Changes the presence or the rank of a waiter, and updates its position and its timers.
    pub(crate) fn change_waiter(&mut self, slot: Slot, id: WaiterId, change: impl FnOnce(&mut Waiter)) {
        let queue = Arc::make_mut(self.queues.get_mut(&slot).expect("a waiter has a queue"));
        let mut waiter = queue.remove(id).expect("only a waiter can change");
        for timer in waiter.timers(id) {
            self.timers.remove(&timer);
        }
        change(&mut waiter);
        for timer in waiter.timers(id) {
            self.timers.insert(timer, slot);
        }
        queue.insert(id, waiter);
    }

    pub(crate) fn insert_session(&mut self, id: SessionId, session: Session) {
        if !session.lapsed {
            self.timers.insert(session.timer(id), NO_SLOT);
        }
        self.sessions.insert(id, session);
    }

    /// Creates a session or restarts its timer. Returns whether it had lapsed.
    pub(crate) fn refresh_session(&mut self, id: SessionId) -> bool {
        let session = self.sessions.remove(&id).unwrap_or_default();
        self.timers.remove(&session.timer(id));
        let had_lapsed = session.lapsed;
        self.insert_session(id, Session { last: self.clock, lapsed: false, ..session });
        had_lapsed
    }

    /// Marks a session as lapsed, or removes it if it has no waiters.
    pub(crate) fn end_session(&mut self, id: SessionId) {
        let Some(session) = self.sessions.get_mut(&id) else { return };
        self.timers.remove(&session.timer(id));
        session.lapsed = true;
        if session.waiters.is_empty() {
            self.sessions.remove(&id);
        }
    }

    /// Returns the waiters of a session with their leases, oldest first.
    pub(crate) fn waiters_of_session(&self, id: SessionId) -> Vec<(WaiterId, Slot)> {
        let Some(session) = self.sessions.get(&id) else { return Vec::new() };
        session.waiters.iter().map(|(waiter, slot)| (*waiter, *slot)).collect()
    }
}
