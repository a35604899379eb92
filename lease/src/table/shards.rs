//! Shards: the subleases of a group, which the table divides among its workers. A worker is a waiter that keeps its
//! place after a grant.
//!
//! **Invariant**: a shard moves only after its hold has ended. The table asks for that with a yield, so it is as safe as
//! any other hand-over.

use std::sync::Arc;

use super::{
    ApplyContext, Bid, LeaseTable, Presence, QUARANTINE_HOLDER, Waiter,
    hold::Grant,
    index::{
        slots::{Claim, Slot},
        troubles::{Phase, Troubles},
        workers::{Holdings, Owner, Place},
    },
    requests::NamespaceKey,
    subleases::sublease_key,
};
use crate::{
    EndReason, Hold, LeaseKey, LeaseTime, SHARED_HOLDER, Terms, WaiterId,
    engine::{LeaseView, NoticeKind},
};

/// The time for which a group waits for further workers after a join, so that those that start together move nothing.
const JOIN_PAUSE_MS: u64 = 2000;
/// The time after which a grant that found no room is tried again.
const NO_ROOM_PAUSE_MS: u64 = 1000;
/// The drain time of a worker that has named none.
const DEFAULT_DRAIN_MS: u32 = 30_000;

/// The next thing that must happen to the shards of a group.
#[derive(Clone, Copy, Debug)]
pub(super) enum ShardStep {
    /// A worker gets a new token for a shard that its holder name has from before.
    Reclaim(WaiterId, Slot),
    /// The free shard with the lowest number is granted.
    Grant,
    Yield(Slot),
    /// The shard with this number has waited long enough after a failure.
    Retry(u32),
    ReviewShard(u32),
    ReviewWorker(WaiterId),
}

impl Waiter {
    pub(super) fn owner(&self) -> Owner {
        (self.principal.clone(), self.holder.clone())
    }
}

impl LeaseTable {
    /// Tells whether the hold of a lease is the placeholder of a group.
    pub(super) fn is_group(&self, slot: Slot) -> bool {
        self.slots.hot(slot).is_placeholder() && self.slots.cold(slot).rare().bid.terms.shards != 0
    }

    /// Returns the number of shards that requests must name while a lease is in use; 0 if they must name none. A
    /// quarantine does not tell what the lease was used for.
    pub(super) fn shards_in_use(&self, slot: Slot) -> Option<u32> {
        let cold = self.slots.cold(slot);
        if self.slots.hot(slot).held && cold.holder.as_deref() != Some(QUARANTINE_HOLDER) {
            return Some(if self.is_group(slot) { cold.rare().bid.terms.shards } else { 0 });
        }
        self.queues.get(&slot)?.iter().next().map(|(_, waiter)| waiter.bid.terms.shards)
    }

    /// Returns the next step of a group, and the time from which it may be taken.
    pub(super) fn next_shard_step(&self, slot: Slot) -> Option<(ShardStep, LeaseTime)> {
        let (workers, rare) = (self.subleases.workers.get(&slot)?, self.slots.cold(slot).rare());
        let grants_at = if rare.pauses_grants { rare.paused_until } else { LeaseTime(0) };
        let troubles = self.troubles.get(&slot);
        let ready = rare.bid.terms.shards as usize - troubles.map_or(0, |troubles| troubles.waiting.len());
        let usual = if let Some((id, shard)) = workers.next_reclaim() {
            Some((ShardStep::Reclaim(id, shard), grants_at))
        } else if (rare.subleases as usize) < ready && workers.can_take() {
            Some((ShardStep::Grant, grants_at))
        } else {
            let shard = workers.surplus(self.shards_to_divide(slot)).or_else(|| workers.spare(ready));
            shard.map(|shard| (ShardStep::Yield(shard), rare.paused_until))
        };
        let Some(Troubles { waiting, held, reviews, .. }) = troubles.map(Arc::as_ref) else { return usual };
        let steps = [
            usual,
            waiting
                .first()
                .filter(|_| workers.can_take())
                .map(|&(at, number)| (ShardStep::Retry(number), at.max(grants_at))),
            held.first().map(|&(at, number)| (ShardStep::ReviewShard(number), at)),
            reviews.first().map(|&(at, id)| (ShardStep::ReviewWorker(id), at)),
        ];
        steps.into_iter().flatten().min_by_key(|(_, at)| *at)
    }

    /// Returns the number of shards from which the fair share follows. From cluster version 8 on, it includes those of dead
    /// workers, so that a worker which crashes in a loop takes nothing from the others.
    fn shards_to_divide(&self, slot: Slot) -> u32 {
        let left_alone = if self.has_results() { 0 } else { self.subleases.workers[&slot].left_alone() };
        self.slots.cold(slot).rare().bid.terms.shards.saturating_sub(left_alone)
    }

    pub(super) fn take_shard_step(&mut self, slot: Slot, step: ShardStep, context: &mut ApplyContext) {
        let has_room = self.ended.has_room(NamespaceKey::of(&self.slots.cold(slot).namespace));
        match step {
            ShardStep::ReviewShard(number) => self.review_shard(slot, number),
            ShardStep::ReviewWorker(id) => self.review_worker(slot, id),
            // No shard is asked to yield either, because nobody could be granted it.
            _ if !has_room => self.pause(slot, NO_ROOM_PAUSE_MS, true),
            // bug_shard_not_yielded_but_taken: a shard gets its next worker while the last one may still work on it.
            ShardStep::Yield(shard) if crate::bug!("bug_shard_not_yielded_but_taken") => {
                self.end_hold(shard, EndReason::Revoked, false, context);
            }
            ShardStep::Yield(shard) => self.begin_yield(shard, None, context),
            ShardStep::Reclaim(id, shard) => self.grant_shard(slot, id, &self.key_of(shard), Some(shard), context),
            ShardStep::Grant => self.grant_free_shard(slot, self.lowest_free(slot), context),
            ShardStep::Retry(number) => self.grant_free_shard(slot, number, context),
        }
    }

    fn grant_free_shard(&mut self, slot: Slot, number: u32, context: &mut ApplyContext) {
        let key = sublease_key(&self.key_of(slot), number);
        let shard = self.slot(&key);
        // Only a caller that does not check names can have taken a shard by itself.
        if shard.map_or_else(|| self.over_limit(&key, 1).is_some(), |shard| self.slots.hot(shard).held) {
            return self.pause(slot, NO_ROOM_PAUSE_MS, true);
        }
        let last = shard.and_then(|shard| self.owner_of(shard));
        let (workers, turn) =
            (&self.subleases.workers[&slot], self.troubles.get(&slot).map(|it| it.turn).unwrap_or_default());
        let id = match self.shard_trouble(slot, number).filter(|trouble| trouble.phase == Phase::Waiting) {
            // Shards are spread round-robin. One that fails again visits the workers in their order, and so comes to each.
            Some(trouble) => {
                workers.in_turn(if trouble.strikes <= 1 { turn } else { trouble.worker }, Some(trouble.worker))
            }
            None => workers.taker(self.shards_to_divide(slot), last.as_ref()).or_else(|| workers.in_turn(turn, None)),
        };
        let id = id.expect("the step has found a worker");
        self.counts.moves += u64::from(last.is_some() && last != self.waiter(slot, id).map(Waiter::owner));
        self.grant_shard(slot, id, &key, shard, context);
    }

    /// Grants a shard to a worker as a change of its own. `existing` is the slot of the shard, if it has one.
    fn grant_shard(
        &mut self,
        slot: Slot,
        id: WaiterId,
        key: &LeaseKey,
        existing: Option<Slot>,
        context: &mut ApplyContext,
    ) {
        let revision = self.next_revision();
        let worker = self.waiter(slot, id).expect("a worker has a place");
        let terms = Terms { drain_ms: worker.bid.terms.drain_ms.or(Some(DEFAULT_DRAIN_MS)), ..worker.bid.terms };
        let session = worker.session;
        let mut grant = Grant {
            holder_data: worker.holder_data.clone(),
            claim: Some(Claim { waiter: id, session }),
            bid: Bid { terms, ..Bid::NONE },
            ..Grant::without_request(worker.principal.clone(), worker.holder.clone(), worker.duration_ms, revision)
        };
        let ended = existing.and_then(|shard| self.reclaim(shard, &mut grant, revision, context));
        let shard = self.begin_sublease(key, grant, revision, ended, context);
        context.notify(session, id, NoticeKind::Offered(shard));
    }

    /// Gives a free lease the placeholder of a group as the change `revision`. It counts for the principal of the first
    /// worker, and shows that worker's duration.
    pub(super) fn begin_group(
        &mut self,
        slot: Slot,
        (principal, duration_ms, shards): (Option<Arc<str>>, u32, u32),
        revision: u64,
        ended: Option<Hold>,
        context: &mut ApplyContext,
    ) {
        let bid = Bid { terms: Terms { shards, ..Terms::NONE }, ..Bid::NONE };
        let plain = Grant::without_request(principal, SHARED_HOLDER.into(), duration_ms, revision);
        self.begin_hold(slot, Grant { is_placeholder: true, bid, ..plain }, revision, ended, context);
        self.pause(slot, JOIN_PAUSE_MS, true);
    }

    /// Delays the yields of a group after a join, unless they are delayed already.
    pub(super) fn pause_after_join(&mut self, slot: Slot) {
        if self.is_group(slot) && self.slots.cold(slot).rare().paused_until <= self.clock {
            self.pause(slot, JOIN_PAUSE_MS, false);
        }
    }

    fn pause(&mut self, slot: Slot, ms: u64, pauses_grants: bool) {
        let until = self.clock.after(ms);
        self.slots.cold_mut(slot).change_rare(|rare| {
            (rare.paused_until, rare.pauses_grants) = (rare.paused_until.max(until), pauses_grants);
        });
    }

    /// Removes the worker that has let a shard run out without claiming it, if it still has its place. Otherwise it
    /// would be granted that shard again and again.
    pub(super) fn drop_silent_worker(&mut self, shard: Slot, context: &mut ApplyContext) {
        let (slot, Some(claim)) = (self.granted_by(shard), self.slots.cold(shard).rare().claim) else { return };
        if self.is_group(slot) && self.waiter(slot, claim.waiter).is_some() {
            let worker = self.drop_waiter(slot, claim.waiter);
            context.notify(worker.session, claim.waiter, NoticeKind::Ended(EndReason::Unclaimed));
        }
    }

    /// Returns the place that this owner has in a group.
    pub(super) fn place_of(&self, slot: Slot, owner: &Owner) -> Option<WaiterId> {
        Some(self.subleases.workers.get(&slot)?.of(owner)?.place?.id)
    }

    /// Returns the principal and the holder name of the newest grant of a lease.
    pub(super) fn owner_of(&self, slot: Slot) -> Option<Owner> {
        let cold = self.slots.cold(slot);
        Some((cold.owner.clone(), cold.holder.clone()?))
    }

    /// Copies the place that a waiter has now, or has no more, into the index of its group if it is a worker.
    pub(super) fn index_worker(&mut self, slot: Slot, id: WaiterId, owner: Owner) {
        let place = self.waiter(slot, id).map(|worker| self.place(slot, id, worker));
        self.change_holdings(slot, owner, |holdings| holdings.place = place);
    }

    /// Adds a hold to the index of its group, if it is that of a shard. Returns the slot of the group.
    pub(super) fn index_shard(&mut self, shard: Slot) -> Option<Slot> {
        let ((slot, owner), hot) = (self.as_shard(shard)?, *self.slots.hot(shard));
        let is_on_trial = self.is_on_trial(shard);
        self.change_holdings(slot, owner, |holdings| holdings.insert(shard, &hot, is_on_trial));
        Some(slot)
    }

    /// Removes a hold from the index of its group, if it is that of a shard.
    pub(super) fn unindex_shard(&mut self, shard: Slot) {
        let (Some((slot, owner)), token) = (self.as_shard(shard), self.slots.hot(shard).token) else { return };
        self.change_holdings(slot, owner, |holdings| holdings.remove(token));
    }

    /// Renews the index after a hold was claimed or asked to yield, if it is that of a shard. Returns the slot of the
    /// group.
    pub(super) fn reindex_shard(&mut self, shard: Slot) -> Option<Slot> {
        self.unindex_shard(shard);
        self.index_shard(shard)
    }

    /// Returns the slot of the group and the owner of a shard that is held.
    pub(super) fn as_shard(&self, shard: Slot) -> Option<(Slot, Owner)> {
        if self.slots.cold(shard).rare().bid.terms.shards == 0 {
            return None;
        }
        Some((self.as_sublease(shard)?.0, self.owner_of(shard)?))
    }

    fn change_holdings(&mut self, slot: Slot, owner: Owner, change: impl FnOnce(&mut Holdings)) {
        let workers = self.subleases.workers.entry(slot).or_default();
        workers.change(owner, change);
        if workers.is_empty() {
            self.subleases.workers.remove(&slot);
        }
    }

    /// Returns the shards that [`Self::offered`] describes.
    #[doc(hidden)]
    #[must_use]
    pub fn offered_views(&self, key: &LeaseKey, id: WaiterId) -> Vec<LeaseView> {
        let holdings =
            self.slot(key).and_then(|slot| self.subleases.workers.get(&slot)?.of(&self.waiter(slot, id)?.owner()));
        let is_its_own = |shard: &&Slot| self.slots.cold(**shard).rare().claim.is_some_and(|claim| claim.waiter == id);
        let unclaimed = holdings.into_iter().flat_map(|holdings| holdings.unclaimed.values());
        unclaimed.filter(is_its_own).map(|shard| self.view(*shard)).collect()
    }

    /// Returns the number of shards that nobody holds, in all groups that are in use or missed.
    #[must_use]
    pub fn shards_without_holder(&self) -> u64 {
        let unheld = |slot: &Slot| {
            let cold = self.slots.cold(*slot);
            self.shards_in_use(*slot).unwrap_or(cold.work().missed).checked_sub(cold.rare().subleases)
        };
        self.slots_of_jobs_and_groups().iter().filter_map(unheld).map(u64::from).sum()
    }

    pub(super) fn place(&self, slot: Slot, id: WaiterId, worker: &Waiter) -> Place {
        let part = self.worker_trouble(slot, id).part;
        Place { id, is_attached: worker.presence == Presence::Attached, reclaims: worker.bid.reclaims, part }
    }
}
