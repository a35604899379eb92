//! The rules by which a group heals: a shard that fails waits and goes to another worker, a worker whose shards fail
//! loses its share, and a group without workers is missed.
//!
//! **Invariant**: no rule here ends a hold. They only decide when a free shard is granted, and to whom.

use std::sync::Arc;

use super::{
    health::{GroupHealth, Part, Phase, ShardHealth, WorkerHealth},
    state::{Shards, held_shard, is_group, owner_of_lease, owner_of_worker},
};
use crate::{
    index::slots::Slot,
    store::Store,
    types::{EndReason, LeaseTime, WaiterId},
};

/// The first and the longest pause of a shard.
const SHARD_PAUSE_MS: (u64, u64) = (100, 30_000);
/// The first and the longest time for which a worker is left out.
const WORKER_PAUSE_MS: (u64, u64) = (30_000, 600_000);
/// The time for which a shard is on trial.
const TRIAL_MS: u64 = 10_000;
/// The time after which a hold shows that its shard and its worker are well.
const LASTING_MS: u64 = 60_000;
/// The longest time for which a worker must keep a shard to show that it is well.
const MAX_LASTING_MS: u64 = 300_000;
const MAX_STRIKES: u32 = 3;

fn pause_ms((first, longest): (u64, u64), earlier_pauses: u32) -> u64 {
    (first << earlier_pauses.min(16)).min(longest)
}

/// Returns the time for which a hold must last to show that a worker is well, after a hold of it has failed at this
/// age. A command that fails at a timeout has only waited until then, and so have its neighbours.
fn lasting_ms_after_failure(age_ms: u64) -> u64 {
    if age_ms < MAX_LASTING_MS { (2 * age_ms).clamp(LASTING_MS, MAX_LASTING_MS) } else { LASTING_MS }
}

/// Returns the health of a group in which nothing has failed.
pub(super) fn healthy(store: &Store, group: Slot) -> GroupHealth {
    GroupHealth { taken: store.held_numbers(group).cloned().unwrap_or_default(), ..GroupHealth::default() }
}

impl Shards {
    /// Changes the health of a group, and copies its numbers into the group's slot, where frozen tables find them.
    fn change_health(&mut self, store: &mut Store, group: Slot, change: impl FnOnce(&mut GroupHealth)) {
        let health = Arc::make_mut(self.health.entry(group).or_insert_with(|| healthy(store, group).into()));
        change(health);
        store.change_work(group, |work| {
            work.failing = health.failing;
            work.left_out = u32::try_from(health.reviews.len()).unwrap_or(u32::MAX);
        });
    }

    pub(super) fn forget_health(&mut self, store: &mut Store, group: Slot) {
        if self.health.remove(&group).is_some() {
            store.change_work(group, |work| (work.failing, work.left_out) = (0, 0));
        }
    }

    /// Begins to time the new hold of a shard.
    pub(super) fn watch_shard(&mut self, store: &mut Store, shard: Slot) {
        let Some(sublease) = store.as_sublease(shard) else { return };
        let group = sublease.parent;
        if !store.rules.heals_shards || !is_group(store, group) {
            return;
        }
        store.slots.cold_mut(shard).idle_since = store.clock;
        if !self.health.contains_key(&group) {
            return;
        }
        let shard_health = self.shard_health(group, sublease.number).map(|health| {
            let (phase, ms) =
                if health.phase == Phase::Waiting { (Phase::OnTrial, TRIAL_MS) } else { (Phase::Held, LASTING_MS) };
            ShardHealth { phase, until: store.clock.after(ms), ..health }
        });
        let worker = store.cold(shard).extra().claim.map(|claim| claim.waiter).unwrap_or_default();
        self.change_health(store, group, |health| {
            health.set_shard(sublease.number, shard_health);
            health.taken.insert(sublease.number);
            health.turn = worker;
        });
    }

    /// Judges a shard and its worker by a hold that is about to end.
    pub(super) fn judge_shard(&mut self, store: &mut Store, shard: Slot, reason: EndReason, has_died: bool) {
        let Some(sublease) = store.as_sublease(shard) else { return };
        let group = sublease.parent;
        let rules = store.rules;
        let cold = store.cold(shard);
        let worker = owner_of_lease(store, shard).and_then(|owner| self.worker_of(group, &owner));
        let is_released = reason == EndReason::Released;
        let is_unasked = is_released && worker.is_some() && cold.extra().yield_at.is_none();
        let age_ms = store.clock.since(cold.idle_since);
        let is_early = age_ms < rules.early_release_ms;
        let reported = store.result(shard).map(|result| result.failed);
        // Workers of 0.1.2 report no success. They release a shard when they have finished a batch.
        let has_worked = rules.late_release_is_success && reported.is_none() && is_unasked && !is_early;
        let failed = if has_worked { Some(false) } else { reported };
        if has_worked && cold.work().results.is_some() {
            store.reset_failures(shard);
        }
        if rules.expiry_marks_group_missed && reason == EndReason::Expired && store.queue_len(group) == 0 {
            self.set_missed(store, group, store.options(group).terms.shards);
        }
        let mut is_bad = failed.unwrap_or(is_unasked && is_early);
        // A broken worker is granted its shard again at once, for ever.
        if bug!("bug_failing_shard_stays") {
            is_bad = false;
        }
        // A short hold without a result may be a finished batch, or a worker that cannot do the work. Handing the shard
        // to the next worker, without a pause or a strike, is right for both.
        let moves_from = worker.filter(|id| {
            rules.rotates_short_holds && has_worked && age_ms < TRIAL_MS && self.workers[&group].can_rotate(*id)
        });
        if !is_bad && moves_from.is_none() && !self.health.contains_key(&group) {
            return;
        }
        let known = self.shard_health(group, sublease.number);
        let before = known.unwrap_or_default();
        let after = if is_bad {
            Some(ShardHealth {
                strikes: before.strikes.saturating_add(1),
                has_failed: before.has_failed || failed.is_some(),
                worker: worker.unwrap_or_default(),
                // A hold that has expired has waited for its duration already, unless its process died.
                phase: if is_released || has_died { Phase::Waiting } else { Phase::Free },
                until: store.clock.after(pause_ms(SHARD_PAUSE_MS, before.strikes)),
            })
        } else if let Some(worker) = moves_from {
            Some(ShardHealth { worker, phase: Phase::Waiting, until: store.clock, ..ShardHealth::default() })
        } else {
            known.filter(|_| failed.is_none()).map(|health| ShardHealth { phase: Phase::Free, ..health })
        };
        self.change_health(store, group, |health| {
            health.taken.remove(sublease.number);
            health.set_shard(sublease.number, after);
        });
        let Some((id, failed)) = worker.zip(failed) else { return };
        // One break of the network lets all holds of a healthy worker expire.
        let is_its_fault = if is_released {
            before.phase != Phase::OnTrial || before.strikes == 0
        } else {
            before.worker == id && before.strikes >= MAX_STRIKES
        };
        let lasting_ms = if rules.scales_proof_of_health { lasting_ms_after_failure(age_ms) } else { LASTING_MS };
        if !failed || self.lasts_at(store, group, id, lasting_ms).is_some_and(|at| at <= store.clock) {
            self.set_worker_health(store, group, id, None);
        } else if is_its_fault {
            self.strike_worker(store, group, id, lasting_ms);
        }
    }

    /// Returns the time at which the oldest hold of a worker has lasted.
    fn lasts_at(&self, store: &Store, group: Slot, id: WaiterId, lasting_ms: u64) -> Option<LeaseTime> {
        let (_, oldest) = self.workers.get(&group)?.of(&owner_of_worker(store.waiter(group, id)?))?.oldest()?;
        Some(store.cold(oldest).idle_since.after(lasting_ms))
    }

    fn strike_worker(&mut self, store: &mut Store, group: Slot, id: WaiterId, lasting_ms: u64) {
        let mut health = self.worker_health(group, id);
        health.longer_proof_ms = lasting_ms - LASTING_MS;
        health.strikes = health.strikes.saturating_add(1);
        if health.strikes >= MAX_STRIKES && health.part != Part::Nothing {
            health.until = store.clock.after(pause_ms(WORKER_PAUSE_MS, health.times_left_out));
            health.review_at = health.until.min(store.clock.after(LASTING_MS));
            health.part = Part::Nothing;
            health.times_left_out = health.times_left_out.saturating_add(1);
        }
        self.set_worker_health(store, group, id, Some(health));
    }

    pub(super) fn set_worker_health(
        &mut self,
        store: &mut Store,
        group: Slot,
        id: WaiterId,
        new: Option<WorkerHealth>,
    ) {
        self.change_health(store, group, |health| health.set_worker(id, new));
        if let Some(worker) = store.waiter(group, id) {
            self.update_worker(group, id, worker);
        }
    }

    /// Gives a worker that was left out its share if a hold of it has lasted, or else one shard after its pause.
    pub(super) fn review_worker(&mut self, store: &mut Store, group: Slot, id: WaiterId) {
        let now = store.clock;
        let mut health = self.worker_health(group, id);
        let lasting_ms = LASTING_MS.saturating_add(health.longer_proof_ms);
        health.review_at = self.lasts_at(store, group, id, lasting_ms).unwrap_or(now.after(LASTING_MS));
        if health.until <= now {
            health.part = Part::One;
        } else {
            health.review_at = health.review_at.min(health.until);
        }
        self.set_worker_health(store, group, id, Some(health).filter(|health| health.review_at > now));
    }

    /// Ends the trial of a shard that is held, or after that forgets its failures.
    pub(super) fn review_shard(&mut self, store: &mut Store, group: Slot, number: u32) {
        let tried = self.shard_health(group, number).filter(|health| health.phase == Phase::OnTrial);
        let after =
            tried.map(|it| ShardHealth { phase: Phase::Held, until: it.until.after(LASTING_MS - TRIAL_MS), ..it });
        self.change_health(store, group, |health| health.set_shard(number, after));
        let Some(shard) = held_shard(store, group, number) else { return };
        self.reindex_shard(store, shard);
        if after.is_none() {
            store.reset_failures(shard);
        }
    }

    /// Forgets a waiter that has left the queue, if it was a worker. The group is missed if that was the last one.
    pub(crate) fn forget_worker(&mut self, store: &mut Store, group: Slot, id: WaiterId) {
        if self.health.contains_key(&group) {
            self.set_worker_health(store, group, id, None);
        }
        // The alarm stops when the outage is total.
        if bug!("bug_dead_group_forgotten") {
            return;
        }
        if store.rules.heals_shards && is_group(store, group) && store.queue_len(group) == 0 {
            self.set_missed(store, group, store.options(group).terms.shards);
        }
    }
}
