//! The rules by which a group heals: a shard that fails waits and goes to another worker, a worker whose shards fail loses
//! its share, and a group without workers is missed.
//!
//! **Invariant**: no rule here ends a hold. They only decide when a free shard is granted, and to whom.

use std::sync::Arc;

use super::{
    LeaseTable,
    index::{
        slots::Slot,
        troubles::{Part, Phase, ShardTrouble, Troubles, WorkerTrouble},
    },
    subleases::sublease_key,
};
use crate::{EndReason, LeaseKey, LeaseTime, WaiterId};

/// The first and the longest pause of a shard.
const SHARD_PAUSE_MS: (u64, u64) = (100, 30_000);
/// The first and the longest time for which a worker is left out.
const WORKER_PAUSE_MS: (u64, u64) = (30_000, 600_000);
/// The time for which a shard is on trial. Before cluster version 9, a release within it is early.
const TRIAL_MS: u64 = 10_000;
/// The time within which a release without a result is early, because no work can have been done.
const EARLY_MS: u64 = 150;
/// The time after which a hold shows that its shard and its worker are well.
const LASTING_MS: u64 = 60_000;
/// The longest time for which a worker must keep a shard to show that it is well.
const MAX_LASTING_MS: u64 = 300_000;
const MAX_STRIKES: u32 = 3;

fn pause_ms((first, longest): (u64, u64), earlier_pauses: u32) -> u64 {
    (first << earlier_pauses.min(16)).min(longest)
}

/// Returns the time for which a hold must last to show that a worker is well, after a hold of it has failed at this age.
/// A command that fails at a timeout has only waited until then, and so have its neighbours.
fn lasting_ms_after_failure(age_ms: u64) -> u64 {
    if age_ms < MAX_LASTING_MS { (2 * age_ms).clamp(LASTING_MS, MAX_LASTING_MS) } else { LASTING_MS }
}

impl LeaseTable {
    pub(super) fn shard_trouble(&self, group: Slot, number: u32) -> Option<ShardTrouble> {
        self.troubles.get(&group)?.shards.get(&number).copied()
    }

    pub(super) fn worker_trouble(&self, group: Slot, id: WaiterId) -> WorkerTrouble {
        self.troubles.get(&group).and_then(|troubles| troubles.workers.get(&id).copied()).unwrap_or_default()
    }

    pub(super) fn is_on_trial(&self, shard: Slot) -> bool {
        !self.troubles.is_empty()
            && self
                .as_sublease(shard)
                .and_then(|(group, number, _)| self.shard_trouble(group, number))
                .is_some_and(|trouble| trouble.phase == Phase::OnTrial)
    }

    /// Tells for each of the first waiters of a lease whether it is a worker that has lost its share.
    #[doc(hidden)]
    #[must_use]
    pub fn are_left_out(&self, key: &LeaseKey, limit: usize) -> Vec<bool> {
        let Some((slot, queue)) = self.slot(key).and_then(|slot| self.queues.get_key_value(&slot)) else {
            return Vec::new();
        };
        queue.iter().take(limit).map(|(id, _)| self.worker_trouble(*slot, *id).part != Part::Full).collect()
    }

    fn no_troubles(&self, group: Slot) -> Troubles {
        let taken = self.subleases.groups.get(&group).map(|held| held.numbers.clone());
        Troubles { taken: taken.unwrap_or_default(), ..Troubles::default() }
    }

    /// Changes the troubles of a group, and copies their numbers into its slot, where frozen tables find them.
    fn change_troubles(&mut self, group: Slot, change: impl FnOnce(&mut Troubles)) {
        let mut troubles = self.troubles.remove(&group).unwrap_or_else(|| self.no_troubles(group).into());
        change(Arc::make_mut(&mut troubles));
        let counts = (troubles.failing, u32::try_from(troubles.reviews.len()).unwrap_or(u32::MAX));
        self.troubles.insert(group, troubles);
        self.change_work(group, |work| (work.failing, work.left_out) = counts);
    }

    pub(super) fn end_troubles(&mut self, group: Slot) {
        if self.troubles.remove(&group).is_some() {
            self.change_work(group, |work| (work.failing, work.left_out) = (0, 0));
        }
    }

    /// Begins to time a new hold, if it is that of a shard.
    pub(super) fn watch_shard(&mut self, shard: Slot) {
        let of_group = |(group, ..): &(Slot, _, _)| self.has_results() && self.is_group(*group);
        let Some((group, number, _)) = self.as_sublease(shard).filter(of_group) else { return };
        self.slots.cold_mut(shard).idle_since = self.clock;
        if !self.troubles.contains_key(&group) {
            return;
        }
        let trouble = self.shard_trouble(group, number).map(|trouble| {
            let (phase, ms) =
                if trouble.phase == Phase::Waiting { (Phase::OnTrial, TRIAL_MS) } else { (Phase::Held, LASTING_MS) };
            ShardTrouble { phase, until: self.clock.after(ms), ..trouble }
        });
        let worker = self.slots.cold(shard).rare().claim.map(|claim| claim.waiter).unwrap_or_default();
        self.change_troubles(group, |troubles| {
            troubles.set_shard(number, trouble);
            troubles.taken.insert(number);
            troubles.turn = worker;
        });
    }

    /// Judges a shard and its worker by a hold that is about to end.
    pub(super) fn judge_shard(&mut self, shard: Slot, reason: EndReason, has_died: bool) {
        let Some((group, number, _)) = self.as_sublease(shard) else { return };
        let (cold, failed) = (self.slots.cold(shard), self.present_result(shard).map(|result| result.failed));
        let worker = self.owner_of(shard).and_then(|owner| self.place_of(group, &owner));
        let is_released = reason == EndReason::Released;
        let is_unasked = is_released && worker.is_some() && cold.rare().yield_at.is_none();
        let age_ms = self.clock.since(cold.idle_since);
        let is_early = age_ms < if self.has_accounts() { EARLY_MS } else { TRIAL_MS };
        // Workers of 0.1.2 report no success. They release a shard when they have finished a batch.
        let has_worked = self.has_accounts() && failed.is_none() && is_unasked && !is_early;
        let failed = failed.or(has_worked.then_some(false));
        if has_worked && cold.work().results.is_some() {
            self.end_failures(shard);
        }
        if self.has_accounts() && reason == EndReason::Expired && self.queue_len(group) == 0 {
            self.set_missed(group, self.slots.cold(group).rare().bid.terms.shards);
        }
        let is_bad = failed.unwrap_or(is_unasked && is_early);
        // bug_failing_shard_stays: a broken worker is granted its shard again at once, for ever.
        let is_bad = is_bad && !crate::bug!("bug_failing_shard_stays");
        // A short hold without a result may be a finished batch, or a worker that cannot do the work. Handing the shard
        // to the next worker, without a pause or a strike, is right for both.
        let moves_from = worker.filter(|id| {
            self.has_relaxed_jobs() && has_worked && age_ms < TRIAL_MS && self.subleases.workers[&group].can_rotate(*id)
        });
        if !is_bad && moves_from.is_none() && !self.troubles.contains_key(&group) {
            return;
        }
        let known = self.shard_trouble(group, number);
        let before = known.unwrap_or_default();
        let trouble = if is_bad {
            Some(ShardTrouble {
                strikes: before.strikes.saturating_add(1),
                has_failed: before.has_failed || failed.is_some(),
                worker: worker.unwrap_or_default(),
                // A hold that has expired has waited for its duration already, unless its process died.
                phase: if is_released || has_died { Phase::Waiting } else { Phase::Free },
                until: self.clock.after(pause_ms(SHARD_PAUSE_MS, before.strikes)),
            })
        } else if let Some(worker) = moves_from {
            Some(ShardTrouble { worker, phase: Phase::Waiting, until: self.clock, ..ShardTrouble::default() })
        } else {
            known.filter(|_| failed.is_none()).map(|trouble| ShardTrouble { phase: Phase::Free, ..trouble })
        };
        self.change_troubles(group, |troubles| {
            troubles.taken.remove(number);
            troubles.set_shard(number, trouble);
        });
        let Some((id, failed)) = worker.zip(failed) else { return };
        // One break of the network lets all holds of a healthy worker expire.
        let is_its_fault = if is_released {
            before.phase != Phase::OnTrial || before.strikes == 0
        } else {
            before.worker == id && before.strikes >= MAX_STRIKES
        };
        let lasting_ms = if self.has_accounts() { lasting_ms_after_failure(age_ms) } else { LASTING_MS };
        if !failed || self.lasts_at(group, id, lasting_ms).is_some_and(|at| at <= self.clock) {
            self.set_worker_trouble(group, id, None);
        } else if is_its_fault {
            self.strike_worker(group, id, lasting_ms);
        }
    }

    /// Returns the time at which the oldest hold of a worker has lasted.
    fn lasts_at(&self, group: Slot, id: WaiterId, lasting_ms: u64) -> Option<LeaseTime> {
        let (_, oldest) = self.subleases.workers.get(&group)?.of(&self.waiter(group, id)?.owner())?.oldest()?;
        Some(self.slots.cold(oldest).idle_since.after(lasting_ms))
    }

    fn strike_worker(&mut self, group: Slot, id: WaiterId, lasting_ms: u64) {
        let mut trouble = self.worker_trouble(group, id);
        trouble.longer_proof_ms = lasting_ms - LASTING_MS;
        trouble.strikes = trouble.strikes.saturating_add(1);
        if trouble.strikes >= MAX_STRIKES && trouble.part != Part::Nothing {
            trouble.until = self.clock.after(pause_ms(WORKER_PAUSE_MS, trouble.times_left_out));
            trouble.review_at = trouble.until.min(self.clock.after(LASTING_MS));
            (trouble.part, trouble.times_left_out) = (Part::Nothing, trouble.times_left_out.saturating_add(1));
        }
        self.set_worker_trouble(group, id, Some(trouble));
    }

    fn set_worker_trouble(&mut self, group: Slot, id: WaiterId, trouble: Option<WorkerTrouble>) {
        self.change_troubles(group, |troubles| troubles.set_worker(id, trouble));
        if let Some(worker) = self.waiter(group, id) {
            self.index_worker(group, id, worker.owner());
        }
    }

    /// Gives a worker that was left out its share if a hold of it has lasted, or else one shard after its pause.
    pub(super) fn review_worker(&mut self, group: Slot, id: WaiterId) {
        let mut trouble = self.worker_trouble(group, id);
        let lasting_ms = LASTING_MS.saturating_add(trouble.longer_proof_ms);
        trouble.review_at = self.lasts_at(group, id, lasting_ms).unwrap_or(self.clock.after(LASTING_MS));
        if trouble.until <= self.clock {
            trouble.part = Part::One;
        } else {
            trouble.review_at = trouble.review_at.min(trouble.until);
        }
        self.set_worker_trouble(group, id, Some(trouble).filter(|trouble| trouble.review_at > self.clock));
    }

    /// Ends the trial of a shard that is held, or after that its trouble.
    pub(super) fn review_shard(&mut self, group: Slot, number: u32) {
        let tried = self.shard_trouble(group, number).filter(|trouble| trouble.phase == Phase::OnTrial);
        let trouble =
            tried.map(|it| ShardTrouble { phase: Phase::Held, until: it.until.after(LASTING_MS - TRIAL_MS), ..it });
        self.change_troubles(group, |troubles| troubles.set_shard(number, trouble));
        let Some(shard) = self.held_shard(group, number) else { return };
        self.reindex_shard(shard);
        if trouble.is_none() {
            self.end_failures(shard);
        }
    }

    fn held_shard(&self, group: Slot, number: u32) -> Option<Slot> {
        self.slot(&sublease_key(&self.key_of(group), number)).filter(|shard| self.granted_by(*shard) == group)
    }

    /// Forgets a waiter that has lost its place, if it was a worker. The group is missed if that was the last one.
    pub(super) fn forget_worker(&mut self, group: Slot, id: WaiterId) {
        if self.troubles.contains_key(&group) {
            self.set_worker_trouble(group, id, None);
        }
        // bug_dead_group_forgotten: the alarm goes off when the outage is total.
        if self.has_results()
            && self.is_group(group)
            && self.queue_len(group) == 0
            && !crate::bug!("bug_dead_group_forgotten")
        {
            self.set_missed(group, self.slots.cold(group).rare().bid.terms.shards);
        }
    }

    /// Sets the number of shards that are missed, while the lease is held and so has no retention timer.
    pub(super) fn set_missed(&mut self, slot: Slot, shards: u32) {
        if self.slots.cold(slot).work().missed != shards && self.slots.hot(slot).held {
            self.change_work(slot, |work| work.missed = shards);
        }
    }

    /// Returns the replicated part of these troubles with all that follows from it, or `None` if they do not fit the group.
    pub(super) fn rebuilt_troubles(&self, group: Slot, stored: &Troubles) -> Option<Troubles> {
        let mut troubles = Troubles { turn: stored.turn, ..self.no_troubles(group) };
        let count = self.is_group(group).then(|| self.slots.cold(group).rare().bid.terms.shards)?;
        for (&number, &trouble) in &stored.shards {
            let is_held = matches!(trouble.phase, Phase::OnTrial | Phase::Held);
            (number < count && is_held == self.held_shard(group, number).is_some()).then_some(())?;
            troubles.set_shard(number, Some(trouble));
        }
        for (&id, &trouble) in &stored.workers {
            self.waiter(group, id)?;
            troubles.set_worker(id, Some(trouble));
        }
        Some(troubles)
    }

    /// Takes the troubles of a group from a snapshot. Returns false if they do not fit.
    pub(crate) fn restore_troubles(&mut self, group: Slot, stored: &Troubles) -> bool {
        let Some(troubles) = self.rebuilt_troubles(group, stored) else { return false };
        self.troubles.insert(group, troubles.into());
        for number in stored.shards.keys() {
            self.held_shard(group, *number).map(|shard| self.reindex_shard(shard));
        }
        for (id, trouble) in &stored.workers {
            self.set_worker_trouble(group, *id, Some(*trouble));
        }
        self.arm_settling(group);
        true
    }
}
