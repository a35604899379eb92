//! Sessions. Each boot of a replica has one, and a single command keeps it alive for all waiters of that replica.

use std::collections::BTreeMap;

use super::{
    ApplyContext, LeaseTable, Presence,
    index::slots::Slot,
    requests::RequestKey,
    timers::{Kind, Timer},
};
use crate::{LeaseKey, LeaseTime, SessionId, WaiterId, engine::Outcome};

/// The time after which a session lapses if nothing keeps it alive.
pub(crate) const SESSION_TIMEOUT_MS: u64 = 2000;

#[derive(Clone, Debug, Default)]
pub(crate) struct Session {
    /// The time at which the session was last kept alive.
    pub(crate) last: LeaseTime,
    /// True if the session has lapsed or was closed. Its waiters are detached; the table keeps it for their sake only,
    /// and it has no timer.
    pub(crate) lapsed: bool,
    pub(crate) waiters: BTreeMap<WaiterId, Slot>,
}

impl Session {
    pub(crate) fn timer(&self, id: SessionId) -> Timer {
        Timer { at: self.last.after(SESSION_TIMEOUT_MS), kind: Kind::Lapse, id: id.0 }
    }
}

impl LeaseTable {
    /// Returns the waiters of a session that lack a stream but are not detached, with their leases and requests. This
    /// includes those of a lapsed session, which are attached again if it comes back.
    #[doc(hidden)]
    pub fn abandoned_waiters(
        &self,
        session: SessionId,
        has_stream: impl Fn(WaiterId) -> bool,
    ) -> Vec<(WaiterId, LeaseKey, RequestKey)> {
        let waiters = self.sessions.get(&session).into_iter().flat_map(|session| &session.waiters);
        let describe = |(&id, &slot)| {
            let waiter = self.waiter(slot, id).filter(|waiter| !matches!(waiter.presence, Presence::Detached(_)))?;
            Some((id, self.key_of(slot), waiter.request))
        };
        waiters.filter(|(id, _)| !has_stream(**id)).filter_map(describe).collect()
    }

    /// Inserts a session and its timer. Restoring a snapshot uses this too.
    pub(crate) fn insert_session(&mut self, id: SessionId, session: Session) {
        if !session.lapsed {
            self.timers.insert(session.timer(id), 0);
        }
        self.sessions.insert(id, session);
    }

    /// Keeps a session alive. If it had lapsed, its waiters are attached again and get the leases that are free.
    pub(super) fn keep_session(&mut self, id: SessionId, context: &mut ApplyContext) -> Outcome {
        let mut session = self.sessions.remove(&id).unwrap_or_default();
        self.timers.remove(&session.timer(id));
        let came_back = std::mem::take(&mut session.lapsed);
        session.last = self.clock;
        let waiters: Vec<(WaiterId, Slot)> = if came_back {
            session.waiters.iter().map(|(waiter, slot)| (*waiter, *slot)).collect()
        } else {
            Vec::new()
        };
        self.insert_session(id, session);
        for (waiter, slot) in &waiters {
            if self.waiter(*slot, *waiter).is_some_and(|waiter| matches!(waiter.presence, Presence::Lapsed(_))) {
                self.set_presence(*slot, *waiter, Presence::Attached);
            }
        }
        // All waiters are attached before the first grant, so that the first in each queue is granted.
        self.settle_all(waiters, context);
        Outcome::Done
    }

    /// Closes the session of a replica that shuts down. Its waiters are detached, because no grant could reach them.
    pub(super) fn close_session(&mut self, id: SessionId, context: &mut ApplyContext) -> Outcome {
        let waiters = self.end_session(id);
        for (waiter, slot) in &waiters {
            self.detach_waiter(*slot, *waiter);
        }
        self.settle_all(waiters, context);
        Outcome::Done
    }

    /// Ends a session that was not kept alive, and detaches its waiters until it comes back. Returns the number of
    /// waiters.
    pub(super) fn lapse(&mut self, id: SessionId, context: &mut ApplyContext) -> usize {
        let waiters = self.end_session(id);
        for (waiter, slot) in &waiters {
            if self.waiter(*slot, *waiter).is_some_and(|waiter| waiter.presence == Presence::Attached) {
                self.set_presence(*slot, *waiter, Presence::Lapsed(self.clock));
            }
        }
        let count = waiters.len();
        self.settle_all(waiters, context);
        count
    }

    /// Marks a session as lapsed, or removes it if it has no waiters. Returns its waiters, which the caller detaches.
    fn end_session(&mut self, id: SessionId) -> BTreeMap<WaiterId, Slot> {
        let Some(session) = self.sessions.get_mut(&id) else { return BTreeMap::new() };
        self.timers.remove(&session.timer(id));
        session.lapsed = true;
        let waiters = session.waiters.clone();
        if waiters.is_empty() {
            self.sessions.remove(&id);
        }
        waiters
    }

    /// Removes a waiter from its session. If the session has lapsed and this was its last waiter, it goes too.
    pub(super) fn leave_session(&mut self, id: SessionId, waiter: WaiterId) {
        if let Some(session) = self.sessions.get_mut(&id) {
            session.waiters.remove(&waiter);
            if session.lapsed && session.waiters.is_empty() {
                self.sessions.remove(&id);
            }
        }
    }
}
