//! The shards and the workers of one group that have failed lately. Every operation takes logarithmic time.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    index::groups::Numbers,
    types::{LeaseTime, WaiterId},
};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ShardHealth {
    /// The number of holds that have ended badly.
    pub(crate) strikes: u32,
    /// False if they were only released early.
    pub(crate) has_failed: bool,
    /// The place of the worker that had the last of them.
    pub(crate) worker: WaiterId,
    pub(crate) phase: Phase,
    /// The end of the phase.
    pub(crate) until: LeaseTime,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The shard is granted like any other.
    #[default]
    Free,
    Waiting,
    /// The shard is held, and counts neither for the balance nor against its worker.
    OnTrial,
    /// The shard is held like any other, and its failures are forgotten after this phase.
    Held,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct WorkerHealth {
    /// The number of failures in a row.
    pub(crate) strikes: u32,
    pub(crate) times_left_out: u32,
    pub(crate) part: Part,
    /// The time from which a worker without a part gets one shard.
    pub(crate) until: LeaseTime,
    /// The time at which a part that is not full is looked at again.
    pub(crate) review_at: LeaseTime,
    /// The time by which a hold must last longer than usual to show that the worker is well.
    pub(crate) longer_proof_ms: u64,
}

/// The part of the shards that a worker is granted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Part {
    #[default]
    Full,
    Nothing,
    One,
}

/// The first three fields are replicated state, and the others follow from them and from the shards that are held.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct GroupHealth {
    pub(crate) shards: BTreeMap<u32, ShardHealth>,
    pub(crate) workers: BTreeMap<WaiterId, WorkerHealth>,
    /// The worker that was granted a shard last, so that many shards that have failed go to all workers in turn.
    pub(crate) turn: WaiterId,
    /// The shards that are held or wait.
    pub(super) taken: Numbers,
    pub(super) waiting: BTreeSet<(LeaseTime, u32)>,
    pub(super) held: BTreeSet<(LeaseTime, u32)>,
    pub(super) reviews: BTreeSet<(LeaseTime, WaiterId)>,
    pub(super) failing: u32,
}

impl GroupHealth {
    pub(super) fn set_shard(&mut self, number: u32, health: Option<ShardHealth>) {
        if let Some(before) = self.shards.remove(&number) {
            self.failing -= u32::from(before.has_failed);
            self.held.remove(&(before.until, number));
            if self.waiting.remove(&(before.until, number)) {
                self.taken.remove(number);
            }
        }
        let Some(health) = health else { return };
        self.shards.insert(number, health);
        self.failing += u32::from(health.has_failed);
        if health.phase == Phase::Waiting {
            self.waiting.insert((health.until, number));
            self.taken.insert(number);
        } else if health.phase != Phase::Free {
            self.held.insert((health.until, number));
        }
    }

    pub(super) fn set_worker(&mut self, id: WaiterId, health: Option<WorkerHealth>) {
        if let Some(before) = self.workers.remove(&id) {
            self.reviews.remove(&(before.review_at, id));
        }
        self.workers.extend(health.map(|health| (id, health)));
        self.reviews.extend(health.filter(|it| it.part != Part::Full).map(|it| (it.review_at, id)));
    }
}
