//! The queues of waiters, by rank and then in the order in which their requests were committed. A detached waiter keeps
//! its place and is skipped.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{
    ApplyContext, LeaseTable, WITH_TERMS,
    index::{
        bid::{Bid, Place, Rank},
        slots::Slot,
        workers::Owner,
    },
    requests::{Numbered, RequestKey},
    timers::{Kind, Timer},
};
use crate::{
    Detach, EndReason, LeaseKey, LeaseTime, SessionId, UnixMillis, WaiterId,
    engine::{NoticeKind, Outcome},
};

/// The time for which a detached waiter keeps its place.
pub(crate) const KEEP_PLACE_MS: u64 = 10_000;

/// The identity that puts a new request behind all waiters of its priority.
pub(super) const NEWEST_WAITER: WaiterId = WaiterId(u64::MAX);

/// A request that waits for a lease.
#[derive(Clone, Debug)]
pub(crate) struct Waiter {
    pub(crate) request: RequestKey,
    pub(crate) fingerprint: u64,
    pub(crate) numbered: Option<Numbered>,
    pub(crate) principal: Option<Arc<str>>,
    pub(crate) holder: Arc<str>,
    pub(crate) holder_data: Arc<[u8]>,
    pub(crate) duration_ms: u32,
    pub(crate) bid: Bid,
    pub(crate) session: SessionId,
    /// The beginning of the wait. `None` if the snapshots of that time could not tell it.
    pub(crate) since: Option<LeaseTime>,
    /// The end of the wait.
    pub(crate) until: LeaseTime,
    pub(crate) presence: Presence,
}

/// The connection between a waiter and its client, which decides whether a grant could be delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Presence {
    /// The session is alive and has the stream of the waiter.
    Attached,
    /// The session lapsed at this time. The waiter is attached again if the session comes back.
    Lapsed(LeaseTime),
    /// The stream ended at this time. Only the client can attach the waiter again, by repeating its request.
    Detached(LeaseTime),
}

/// The waiters of one lease; never empty.
#[derive(Clone, Debug, Default)]
pub(crate) struct Queue {
    waiters: BTreeMap<Place, Waiter>,
    /// The ranks of those waiters whose rank is not the default.
    ranks: BTreeMap<WaiterId, Rank>,
    attached: BTreeSet<Place>,
    /// The waiters for runs, by whether they follow the record of the job, and then by their due times.
    due: BTreeSet<(bool, Option<UnixMillis>, WaiterId)>,
}

impl Queue {
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&WaiterId, &Waiter)> {
        self.waiters.iter().map(|((_, id), waiter)| (id, waiter))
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

    fn place(&self, id: WaiterId) -> Place {
        (Reverse(self.ranks.get(&id).copied().unwrap_or_default()), id)
    }

    fn insert(&mut self, id: WaiterId, waiter: Waiter) {
        let place = waiter.bid.place(id);
        if waiter.bid.rank() != Rank::default() {
            self.ranks.insert(id, waiter.bid.rank());
        }
        if waiter.presence == Presence::Attached {
            self.attached.insert(place);
        }
        self.due.extend(waiter.bid.is_run().then_some((waiter.bid.follows_job, waiter.bid.terms.due_time, id)));
        let before = self.waiters.insert(place, waiter);
        assert!(before.is_none(), "a waiter is enqueued once");
    }

    fn remove(&mut self, id: WaiterId) -> Option<Waiter> {
        let place = self.place(id);
        self.ranks.remove(&id);
        self.attached.remove(&place);
        let waiter = self.waiters.remove(&place)?;
        self.due.remove(&(waiter.bid.follows_job, waiter.bid.terms.due_time, id));
        Some(waiter)
    }

    /// Changes a waiter, and moves it to the place that it has then.
    fn change(&mut self, id: WaiterId, change: impl FnOnce(&mut Waiter)) {
        let mut waiter = self.remove(id).expect("only a waiter can change");
        change(&mut waiter);
        self.insert(id, waiter);
    }
}

impl Waiter {
    /// Returns the owner for whom the place counts, if it is that of a worker.
    fn as_worker(&self) -> Option<Owner> {
        (self.bid.terms.shards != 0).then(|| self.owner())
    }

    pub(super) fn timers(&self, id: WaiterId) -> impl Iterator<Item = Timer> + use<> {
        let removal = match self.presence {
            Presence::Attached => None,
            Presence::Lapsed(since) | Presence::Detached(since) => {
                Some(Timer { at: since.after(KEEP_PLACE_MS), kind: Kind::Removal, id: id.0 })
            }
        };
        [Timer { at: self.until, kind: Kind::WaitEnd, id: id.0 }].into_iter().chain(removal)
    }
}

impl LeaseTable {
    pub(super) fn queue_len(&self, slot: Slot) -> usize {
        self.queues.get(&slot).map_or(0, |queue| queue.len())
    }

    /// Returns the position of a waiter in the queue; 1 is the next to be granted.
    pub(super) fn position(&self, slot: Slot, id: WaiterId) -> u32 {
        let Some(queue) = self.queues.get(&slot) else { return 0 };
        // Most calls are for a new waiter, which is the last one.
        let last = queue.waiters.last_key_value().is_some_and(|((_, last), _)| *last == id);
        let position = if last { queue.len() } else { queue.waiters.range(..=queue.place(id)).count() };
        u32::try_from(position).unwrap_or(u32::MAX)
    }

    pub(super) fn first_attached(&self, slot: Slot) -> Option<(WaiterId, &Waiter)> {
        let queue = self.queues.get(&slot)?;
        // bug_last_first: the newest waiter is granted first (a stack instead of a queue).
        let mut place = if crate::bug!("bug_last_first") { queue.attached.last() } else { queue.attached.first() }?;
        // bug_detached_granted: the lease is granted to a waiter whose client is gone (etcd#11456, #9921).
        if crate::bug!("bug_detached_granted") {
            place = queue.waiters.keys().next()?;
        }
        Some((place.1, &queue.waiters[place]))
    }

    /// Returns a waiter whose due time is done.
    pub(super) fn first_done(&self, slot: Slot) -> Option<WaiterId> {
        let due = Some(&self.queues.get(&slot)?.due).filter(|due| !due.is_empty())?;
        // The record has one next run, so if any of its followers asks for another, the first or the last does.
        let follower = |from| due.range((true, from, WaiterId(0))..).next();
        let mut edges = [due.first(), follower(None), follower(Some(UnixMillis(0))), due.last()].into_iter().flatten();
        let (.., id) = edges.find(|(follows_job, due_time, _)| self.is_run_over(slot, *due_time, *follows_job))?;
        // bug_done_run_granted: a standby runs a short job again (lukas-krecan/ShedLock#6).
        (!crate::bug!("bug_done_run_granted")).then_some(*id)
    }

    /// Tells whether a request may hold now: the lease has room for it, and no attached waiter is before its place. A
    /// worker never holds its lease.
    pub(super) fn is_next(&self, slot: Slot, bid: Bid, id: WaiterId) -> bool {
        let is_before = |(first, waiter): (WaiterId, &Waiter)| waiter.bid.place(first) < bid.place(id);
        // bug_reader_overtakes: readers that keep coming starve the writer (hazelcast/hazelcast#2443).
        bid.terms.shards == 0
            && self.has_room_for(slot, bid.terms.share)
            && (!self.first_attached(slot).is_some_and(is_before) || crate::bug!("bug_reader_overtakes"))
    }

    /// Makes the first attached waiter of this name the successor of the hold in the slot `held`, in place of any earlier
    /// one. Returns false, and changes nothing, if there is no such waiter. Workers have no order.
    ///
    /// Anybody can copy a holder name. If several principals wait under it, it means only the owner of the hold.
    pub(super) fn name_successor(&mut self, held: Slot, holder: &str) -> bool {
        let (slot, has_safeguards) = (self.granted_by(held), self.has_safeguards());
        let Some(queue) = self.queues.get_mut(&slot) else { return false };
        let named: Vec<_> = queue.iter().filter(|(_, it)| *it.holder == *holder && it.bid.terms.shards == 0).collect();
        let is_contested = has_safeguards && named.iter().any(|(_, it)| it.principal != named[0].1.principal);
        let is_meant = |waiter: &Waiter| {
            waiter.presence == Presence::Attached && (!is_contested || waiter.principal == self.slots.cold(held).owner)
        };
        let Some((&id, _)) = named.into_iter().find(|(_, waiter)| is_meant(waiter)) else { return false };
        let earlier = queue.iter().next().filter(|(_, first)| first.bid.is_successor).map(|(id, _)| *id);
        let queue = Arc::make_mut(queue);
        if let Some(earlier) = earlier {
            queue.change(earlier, |waiter| waiter.bid.is_successor = false);
        }
        queue.change(id, |waiter| waiter.bid.is_successor = true);
        self.counts.reorderings += 1;
        true
    }

    /// Returns the session through which a waiter has asked last, or `None` if it has left the queue.
    #[doc(hidden)]
    #[must_use]
    pub fn session_of(&self, key: &LeaseKey, id: WaiterId) -> Option<SessionId> {
        Some(self.waiter(self.slot(key)?, id)?.session)
    }

    pub(super) fn waiter(&self, slot: Slot, id: WaiterId) -> Option<&Waiter> {
        self.queues.get(&slot)?.get(id)
    }

    /// Inserts a waiter into the queue and all indexes. Its session must exist. Restoring a snapshot uses this too.
    pub(crate) fn insert_waiter(&mut self, slot: Slot, id: WaiterId, waiter: Waiter) {
        let session = self.sessions.get_mut(&waiter.session).expect("a waiter has a session");
        session.waiters.insert(id, slot);
        self.usage.set_waiter(&waiter, self.slots.cold(slot), true);
        self.timers.extend(waiter.timers(id).map(|timer| (timer, slot)));
        let before = self.requests.insert(waiter.request, (id, slot));
        assert!(before.is_none(), "a request waits once");
        let worker = waiter.as_worker();
        Arc::make_mut(self.queues.entry(slot).or_default()).insert(id, waiter);
        if let Some(owner) = worker {
            self.index_worker(slot, id, owner);
        }
    }

    /// Removes a waiter from the queue and all indexes. If the lease may be idle afterwards, the caller must call
    /// [`Self::start_idling`].
    pub(super) fn take_waiter(&mut self, slot: Slot, id: WaiterId) -> Waiter {
        let queue = self.queues.get_mut(&slot).expect("a waiter has a queue");
        let waiter = Arc::make_mut(queue).remove(id).expect("only a waiter can leave the queue");
        if queue.len() == 0 {
            self.queues.remove(&slot);
        }
        for timer in waiter.timers(id) {
            self.timers.remove(&timer);
        }
        self.requests.remove(&waiter.request);
        self.usage.set_waiter(&waiter, self.slots.cold(slot), false);
        self.leave_session(waiter.session, id);
        if let Some(owner) = waiter.as_worker() {
            self.index_worker(slot, id, owner);
        }
        waiter
    }

    /// Settles a lease after a waiter has left its queue, because the one behind it may fit where it did not.
    pub(super) fn settle_after_leave(&mut self, slot: Slot, context: &mut ApplyContext) {
        // bug_next_not_woken: those behind a waiter that gives up go on waiting (golang/go#37852).
        if !(crate::bug!("bug_next_not_woken") && self.slots.hot(slot).is_placeholder() && !self.is_group(slot)) {
            self.settle(slot, None, context);
        }
    }

    /// Removes a waiter as a change of its own. The caller notifies it, and settles the lease if it was attached.
    pub(super) fn drop_waiter(&mut self, slot: Slot, id: WaiterId) -> Waiter {
        self.next_revision();
        let waiter = self.take_waiter(slot, id);
        self.forget_worker(slot, id);
        self.start_idling(slot);
        waiter
    }

    /// Starts the retention of a lease if it has neither a holder nor waiters now.
    fn start_idling(&mut self, slot: Slot) {
        if !self.slots.hot(slot).held && !self.queues.contains_key(&slot) {
            self.slots.cold_mut(slot).idle_since = self.clock;
            self.arm_retention(slot);
        }
    }

    pub(super) fn set_presence(&mut self, slot: Slot, id: WaiterId, presence: Presence) {
        let queue = Arc::make_mut(self.queues.get_mut(&slot).expect("a waiter has a queue"));
        for timer in queue.get(id).into_iter().flat_map(|waiter| waiter.timers(id)) {
            self.timers.remove(&timer);
        }
        queue.change(id, |waiter| waiter.presence = presence);
        for timer in queue.get(id).into_iter().flat_map(|waiter| waiter.timers(id)) {
            self.timers.insert(timer, slot);
        }
        if let Some(owner) = queue.get(id).and_then(Waiter::as_worker) {
            self.index_worker(slot, id, owner);
        }
    }

    /// Attaches a waiter to the session through which its client repeated the request. `until` is the new end of the
    /// wait.
    pub(super) fn reattach(
        &mut self,
        slot: Slot,
        id: WaiterId,
        session: SessionId,
        until: LeaseTime,
        context: &mut ApplyContext,
    ) {
        let waiter = self.take_waiter(slot, id);
        if waiter.session != session {
            context.notify(waiter.session, id, NoticeKind::Moved);
        }
        self.insert_waiter(slot, id, Waiter { session, until, presence: Presence::Attached, ..waiter });
    }

    /// Detaches a waiter because its stream has ended. A session that comes back does not attach it again.
    pub(super) fn detach_waiter(&mut self, slot: Slot, id: WaiterId) {
        let presence = match self.waiter(slot, id).map(|waiter| waiter.presence) {
            Some(Presence::Attached) => Presence::Detached(self.clock),
            // The time for which the waiter keeps its place counts from the lapse of the session.
            Some(Presence::Lapsed(since)) => Presence::Detached(since),
            Some(Presence::Detached(_)) | None => return,
        };
        self.set_presence(slot, id, presence);
    }

    pub(super) fn detach(&mut self, detach: &Detach, context: &mut ApplyContext) -> Outcome {
        let Some(slot) = self.slot(&detach.key) else { return Outcome::Done };
        #[cfg(tenure_bugs)]
        self.bug_expiry_without_term(slot, detach, context);
        // bug_detach_ends_hold: the end of an old stream ends the hold on which its client relies since it came back.
        let may_end_hold = self.version < WITH_TERMS || crate::bug!("bug_detach_ends_hold");
        if self.waiter(slot, detach.waiter).is_some_and(|waiter| waiter.session == detach.session) {
            self.detach_waiter(slot, detach.waiter);
            self.settle_after_leave(slot, context);
        } else if may_end_hold
            && self
                .slots
                .cold(slot)
                .rare()
                .claim
                .is_some_and(|claim| claim.waiter == detach.waiter && claim.session == detach.session)
        {
            self.end_hold(slot, EndReason::Unclaimed, false, context);
        }
        Outcome::Done
    }

    /// Removes a waiter whose wait has ended, and notifies it.
    pub(super) fn deny_waiter(&mut self, slot: Slot, id: WaiterId, context: &mut ApplyContext) {
        let waiter = self.drop_waiter(slot, id);
        #[cfg(tenure_bugs)]
        self.bug_wait_never_ends(slot, id, &waiter);
        let lease = self.view(slot);
        context.notify(waiter.session, id, NoticeKind::Denied(lease));
        self.settle_after_leave(slot, context);
    }

    /// Removes a waiter that was detached for too long, and notifies it. It may have been the last worker of a group.
    pub(super) fn remove_detached(&mut self, slot: Slot, id: WaiterId, context: &mut ApplyContext) {
        let waiter = self.drop_waiter(slot, id);
        context.notify(waiter.session, id, NoticeKind::Ended(EndReason::Detached));
        if waiter.bid.terms.shards != 0 {
            self.settle(slot, None, context);
        }
    }
}
