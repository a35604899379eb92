//! The waiters of one lease, in the order in which they are granted it.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{
    request::{Place, Rank, RequestId, RequestOptions},
    timer::{Timer, TimerKind},
};
use crate::types::{LeaseTime, SessionId, WaiterId};

/// The time for which a waiter that is not attached keeps its queue position.
pub(super) const DETACHED_TIMEOUT_MS: u64 = 10_000;

/// A request that waits for a lease.
#[derive(Clone, Debug)]
pub(crate) struct Waiter {
    pub(crate) request: RequestId,
    pub(crate) options: RequestOptions,
    pub(crate) principal: Option<Arc<str>>,
    pub(crate) holder: Arc<str>,
    pub(crate) holder_data: Arc<[u8]>,
    pub(crate) duration_ms: u32,
    /// The session of the replica that has, or last had, the waiter's stream.
    pub(crate) session: SessionId,
    /// The start of the wait. `None` if the cluster version of that time did not store it.
    pub(crate) since: Option<LeaseTime>,
    /// The end of the wait.
    pub(crate) until: LeaseTime,
    pub(crate) presence: Presence,
}

/// Whether a grant could reach a waiter's client. A waiter that is not attached keeps its position, but is skipped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Presence {
    /// The session is alive and has the waiter's stream.
    Attached,
    /// The session lapsed at this time. The waiter is attached again if the session comes back.
    Lapsed(LeaseTime),
    /// The stream ended at this time. Only the client can attach the waiter again, by retrying its request.
    Detached(LeaseTime),
}

impl Waiter {
    /// Returns the timers that remove the waiter from its queue.
    pub(crate) fn timers(&self, id: WaiterId) -> impl Iterator<Item = Timer> + use<> {
        let wait_end = Timer { at: self.until, kind: TimerKind::WaitEnd, id: id.0 };
        let removal = match self.presence {
            Presence::Attached => None,
            Presence::Lapsed(since) | Presence::Detached(since) => {
                Some(Timer { at: since.after(DETACHED_TIMEOUT_MS), kind: TimerKind::DetachedWaiter, id: id.0 })
            }
        };
        [wait_end].into_iter().chain(removal)
    }
}

/// The waiters of one lease; never empty.
///
/// A named successor comes first, and then higher priorities. Among equals, the earlier request comes first, because a
/// waiter's id is the revision at which it joined.
#[derive(Clone, Debug, Default)]
pub(crate) struct Queue {
    waiters: BTreeMap<Place, Waiter>,
    /// The ranks of those waiters whose rank is not the default.
    ranks: BTreeMap<WaiterId, Rank>,
    attached: BTreeSet<Place>,
}

impl Queue {
    pub(crate) fn iter(&self) -> impl Iterator<Item = (WaiterId, &Waiter)> {
        self.waiters.iter().map(|((_, id), waiter)| (*id, waiter))
    }

    pub(crate) fn len(&self) -> usize {
        self.waiters.len()
    }

    pub(crate) fn attached(&self) -> usize {
        self.attached.len()
    }

    pub(crate) fn get(&self, id: WaiterId) -> Option<&Waiter> {
        self.waiters.get(&self.place(id))
    }

    /// Returns the waiter that is next in line.
    pub(crate) fn first_attached(&self) -> Option<(WaiterId, &Waiter)> {
        let mut place = self.attached.first()?;
        // The newest waiter is granted first, as from a stack.
        if bug!("bug_last_first") {
            place = self.attached.last()?;
        }
        // The lease is granted to a waiter whose client is gone (etcd#11456, #9921).
        if bug!("bug_detached_granted") {
            place = self.waiters.keys().next()?;
        }
        Some((place.1, &self.waiters[place]))
    }

    /// Returns the position of a waiter, starting at 1.
    pub(crate) fn position(&self, id: WaiterId) -> usize {
        // Most calls are for a new waiter, which is the last one.
        if self.waiters.last_key_value().is_some_and(|((_, last), _)| *last == id) {
            return self.len();
        }
        self.waiters.range(..=self.place(id)).count()
    }

    fn place(&self, id: WaiterId) -> Place {
        (Reverse(self.ranks.get(&id).copied().unwrap_or_default()), id)
    }

    pub(crate) fn insert(&mut self, id: WaiterId, waiter: Waiter) {
        let place = waiter.options.place(id);
        if waiter.options.rank() != Rank::default() {
            self.ranks.insert(id, waiter.options.rank());
        }
        if waiter.presence == Presence::Attached {
            self.attached.insert(place);
        }
        let before = self.waiters.insert(place, waiter);
        assert!(before.is_none(), "a waiter is enqueued once");
    }

    pub(crate) fn remove(&mut self, id: WaiterId) -> Option<Waiter> {
        let place = self.place(id);
        self.ranks.remove(&id);
        self.attached.remove(&place);
        self.waiters.remove(&place)
    }
}
