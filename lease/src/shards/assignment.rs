//! Decides which shard is granted or asked to yield next, and to which worker it goes.

use std::sync::Arc;

use super::{
    health::{GroupHealth, Phase},
    state::{Shards, as_shard, is_group, owner_of_lease, owner_of_worker},
};
use crate::{
    index::{
        grant::Grant,
        queue::Waiter,
        request::RequestOptions,
        slots::{Claim, Slot},
    },
    store::{Store, sublease_key},
    types::{EndReason, HoldResult, LeaseKey, LeaseTime, Terms, UnixMillis, WaiterId, digest::NamespaceKey},
};

/// The time for which a group waits for further workers after a join, so that those that start together move nothing.
const JOIN_PAUSE_MS: u64 = 2000;
/// The time after which a grant that found no room is tried again.
const NO_ROOM_PAUSE_MS: u64 = 1000;
/// The drain time of a worker that has named none.
const DEFAULT_DRAIN_MS: u32 = 30_000;

/// The next thing that must happen to the shards of a group.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Task {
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

/// What the core must do for a task.
pub(crate) enum Action {
    /// Grant a sublease, and notify the waiter, which stays in the queue.
    Offer { sublease: LeaseKey, grant: Box<Grant>, to: Claim },
    /// Ask the holder of a sublease to yield.
    Yield(Slot),
    /// Revoke a sublease. Only a deliberate bug asks for this.
    Revoke(Slot),
}

/// What a group delays.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pause {
    Yields,
    YieldsAndGrants,
}

impl Shards {
    /// Updates the groups after any hold has begun.
    pub(crate) fn hold_began(&mut self, store: &mut Store, slot: Slot) {
        self.set_missed(store, slot, 0);
        if !store.options(slot).is_persistent() {
            return;
        }
        if store.hot(slot).is_placeholder() {
            return pause(store, slot, JOIN_PAUSE_MS, Pause::YieldsAndGrants);
        }
        self.watch_shard(store, slot);
        self.reindex_shard(store, slot);
    }

    /// Updates a group just before the hold of a shard ends, or its own placeholder.
    pub(crate) fn hold_ending(
        &mut self,
        store: &mut Store,
        slot: Slot,
        reason: EndReason,
        process_died: bool,
        wall: UnixMillis,
    ) {
        if store.hot(slot).is_placeholder() {
            return self.forget_health(store, slot);
        }
        if store.rules.heals_shards {
            if reason == EndReason::Expired {
                store.record_result(slot, HoldResult::expired(), wall);
            }
            self.judge_shard(store, slot, reason, process_died);
        }
        self.unindex_shard(store, slot);
    }

    /// Prepares a held lease for a new worker. A group delays its yields, unless they are delayed already.
    pub(crate) fn worker_joining(&mut self, store: &mut Store, slot: Slot) {
        self.set_missed(store, slot, 0);
        if is_group(store, slot) && store.cold(slot).extra().paused_until <= store.clock {
            pause(store, slot, JOIN_PAUSE_MS, Pause::Yields);
        }
    }

    /// Returns the next task of a group, and the time from which it may run.
    pub(crate) fn next_task(&self, store: &Store, group: Slot) -> Option<(Task, LeaseTime)> {
        let workers = self.workers.get(&group)?;
        let extra = store.cold(group).extra();
        let grants_at = if extra.pauses_grants { extra.paused_until } else { LeaseTime(0) };
        let health = self.health.get(&group);
        let ready = extra.options.terms.shards as usize - health.map_or(0, |health| health.waiting.len());
        let usual = if let Some((id, shard)) = workers.next_reclaim() {
            Some((Task::Reclaim(id, shard), grants_at))
        } else if (extra.subleases as usize) < ready && workers.can_take() {
            Some((Task::Grant, grants_at))
        } else {
            let shard = workers.surplus(self.shards_to_divide(store, group)).or_else(|| workers.spare(ready));
            shard.map(|shard| (Task::Yield(shard), extra.paused_until))
        };
        let Some(GroupHealth { waiting, held, reviews, .. }) = health.map(Arc::as_ref) else { return usual };
        let retry = waiting.first().filter(|_| workers.can_take());
        let tasks = [
            usual,
            retry.map(|&(at, number)| (Task::Retry(number), at.max(grants_at))),
            held.first().map(|&(at, number)| (Task::ReviewShard(number), at)),
            reviews.first().map(|&(at, id)| (Task::ReviewWorker(id), at)),
        ];
        tasks.into_iter().flatten().min_by_key(|(_, at)| *at)
    }

    /// Returns the number of shards from which the fair share follows.
    fn shards_to_divide(&self, store: &Store, group: Slot) -> u32 {
        let left_alone = if store.rules.divides_all_shards { 0 } else { self.workers[&group].left_alone() };
        store.options(group).terms.shards.saturating_sub(left_alone)
    }

    pub(crate) fn run_task(&mut self, store: &mut Store, group: Slot, task: Task) -> Option<Action> {
        let has_room = store.ended.has_room(NamespaceKey::of(&store.cold(group).namespace));
        match task {
            Task::ReviewShard(number) => self.review_shard(store, group, number),
            Task::ReviewWorker(id) => self.review_worker(store, group, id),
            // No shard is asked to yield either, because nobody could be granted it.
            _ if !has_room => pause(store, group, NO_ROOM_PAUSE_MS, Pause::YieldsAndGrants),
            Task::Yield(shard) => {
                // A shard gets its next worker while the last one may still work on it.
                if bug!("bug_shard_not_yielded_but_taken") {
                    return Some(Action::Revoke(shard));
                }
                return Some(Action::Yield(shard));
            }
            Task::Reclaim(id, shard) => return Some(offer(store, group, id, store.key_of(shard))),
            Task::Grant => return self.offer_free_shard(store, group, self.lowest_free(store, group)),
            Task::Retry(number) => return self.offer_free_shard(store, group, number),
        }
        None
    }

    /// Returns the lowest number of a shard that is neither held nor waits after a failure.
    fn lowest_free(&self, store: &Store, group: Slot) -> u32 {
        match self.health.get(&group) {
            Some(health) => health.taken.lowest_free(),
            None => store.lowest_free_number(group),
        }
    }

    fn offer_free_shard(&self, store: &mut Store, group: Slot, number: u32) -> Option<Action> {
        let key = sublease_key(&store.key_of(group), number);
        let shard = store.slot(&key);
        let is_blocked = match shard {
            // Only a caller that does not check names can have taken a shard by itself.
            Some(shard) => store.hot(shard).held,
            None => store.leases_in(&key.namespace) >= store.limits.leases_per_namespace,
        };
        if is_blocked {
            pause(store, group, NO_ROOM_PAUSE_MS, Pause::YieldsAndGrants);
            return None;
        }
        let last = shard.and_then(|shard| owner_of_lease(store, shard));
        let workers = &self.workers[&group];
        let turn = self.health.get(&group).map(|health| health.turn).unwrap_or_default();
        let id = match self.shard_health(group, number).filter(|health| health.phase == Phase::Waiting) {
            // Shards are spread round-robin. One that fails again visits the workers in their order, and so comes to
            // each.
            Some(health) => {
                workers.in_turn(if health.strikes <= 1 { turn } else { health.worker }, Some(health.worker))
            }
            None => workers
                .taker(self.shards_to_divide(store, group), last.as_ref())
                .or_else(|| workers.in_turn(turn, None)),
        };
        let id = id.expect("the task has found a worker");
        store.counts.moves += u64::from(last.is_some() && last != store.waiter(group, id).map(owner_of_worker));
        Some(offer(store, group, id, key))
    }
}

fn offer(store: &Store, group: Slot, id: WaiterId, shard: LeaseKey) -> Action {
    let worker = store.waiter(group, id).expect("a worker is in the queue");
    let terms = Terms { drain_ms: worker.options.terms.drain_ms.or(Some(DEFAULT_DRAIN_MS)), ..worker.options.terms };
    let claim = Claim { waiter: id, session: worker.session };
    let grant = Grant {
        holder_data: worker.holder_data.clone(),
        claim: Some(claim),
        options: RequestOptions { terms, ..RequestOptions::NONE },
        ..Grant::new(worker.principal.clone(), worker.holder.clone(), worker.duration_ms)
    };
    Action::Offer { sublease: shard, grant: Box::new(grant), to: claim }
}

fn pause(store: &mut Store, group: Slot, ms: u64, pause: Pause) {
    let until = store.clock.after(ms);
    store.slots.cold_mut(group).change_extra(|extra| {
        extra.paused_until = extra.paused_until.max(until);
        extra.pauses_grants = pause == Pause::YieldsAndGrants;
    });
}

/// How many more shards [`granted_to`] may examine, and how many more it may return.
pub(crate) struct SearchBudget {
    pub(crate) examined: usize,
    pub(crate) found: usize,
}

/// Returns the shards that are held under a grant to a waiter, which may have left the queue. It has none unless it is
/// a worker.
pub(crate) fn granted_to(
    store: &Store,
    group: Slot,
    id: WaiterId,
    waiter: &Waiter,
    budget: &mut SearchBudget,
) -> Vec<Slot> {
    if !waiter.options.is_persistent() {
        return Vec::new();
    }
    let owner = owner_of_worker(waiter);
    let mut shards = Vec::new();
    for shard in store.subleases_of(group).take(budget.examined) {
        budget.examined -= 1;
        // An owner has one worker in a group at a time, and waiter ids and tokens come from one counter. So a lower
        // token was granted to an earlier worker of the same name.
        let mut is_newer = store.hot(shard).token > id.0;
        // A worker's death also frees the shards of a living worker with the same name.
        if bug!("bug_abandon_by_holder_name") {
            is_newer = true;
        }
        if shards.len() < budget.found && is_newer && as_shard(store, shard).is_some_and(|(_, it)| it == owner) {
            shards.push(shard);
        }
    }
    budget.found -= shards.len();
    shards
}
