//! Workers that divide shards among them through the SDK, and a user who disturbs their group by hand.

use std::time::Duration;

use rand::RngExt as _;
use tenure_checker::history::{HistoryEvent, LeaseState, LeaseView, Outcome, Terms};
use tenure_client::{EndReason, Lease, LostReason, ShardGroup};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use crate::NarrowMargin as _;
use crate::{Environment, User, holding::LOOK_EVERY, terms::GROUP};

/// The time that every worker names to step down.
pub(crate) const DRAIN_MS: u64 = 600;
/// The duration of every shard. It is longer than the time for a claim, so a reclaim has a deadline to inherit.
pub(crate) const DURATION: Duration = Duration::from_millis(3_000);

impl<E: Environment> User<E> {
    /// Is a worker in a group of `count` shards until the run ends, and leaves or restarts now and then. All processes
    /// of a machine have the same `holder`.
    pub async fn work_on_shards(mut self, holder: String, count: u32) {
        let terms = Terms { shards: Some(count), drain_ms: Some(DRAIN_MS), ..Terms::default() };
        self.environment.record(HistoryEvent::Terms { lease: self.full_name(GROUP), holder: holder.clone(), terms });
        let mut restarts = self.rng.random_bool(0.6);
        while !self.environment.is_ending() {
            self.pause(if restarts { 100 } else { 6_000 }).await;
            let worker =
                self.client.lease(GROUP).namespace(&self.habits.namespace).holder(&holder).narrow_duration(DURATION);
            let worker = worker.drain(Duration::from_millis(DRAIN_MS)).reclaim(self.rng.random_bool(0.85));
            let Ok(Ok(mut group)) = timeout(self.between(500, 8_000), worker.shard_group(count)).await else {
                continue;
            };
            let consumers = self.take_shards(&mut group).await;
            restarts = self.rng.random_bool(0.5);
            // A worker whose call fails has left all the same.
            drop(if restarts { group.close_keeping_shards().await } else { group.leave().await });
            consumers.join_all().await;
            drop(group.close().await);
        }
    }

    /// Starts a consumer for each shard of a worker for a while, and returns them.
    async fn take_shards(&mut self, group: &mut ShardGroup) -> JoinSet<()> {
        let (mut consumers, length) = (JoinSet::new(), self.between(1_000, 35_000));
        let until = self.environment.now() + u64::try_from(length.as_nanos()).unwrap_or(0);
        while self.environment.now() < until && !self.environment.is_ending() {
            let Ok(next) = timeout(Duration::from_millis(100), group.next()).await else { continue };
            let Ok(Some(shard)) = next else { break };
            // A few consumers need longer than their drain time.
            let drain = if self.rng.random_bool(0.85) { self.between(0, 200) } else { self.between(DRAIN_MS, 2_000) };
            consumers.spawn(self.clone().consume(shard, drain));
        }
        consumers
    }

    async fn consume(self, shard: Lease, drain: Duration) {
        let drained = async {
            shard.yield_requested().await;
            sleep(drain).await;
        };
        let stop = async {
            tokio::select! { biased; _ = shard.lost() => {}, () = drained => {} }
        };
        self.believe_until(&shard, Duration::MAX, LOOK_EVERY, stop).await;
        if shard.is_held() || matches!(shard.lost_reason(), Some(LostReason::Ended { reason: EndReason::Revoked })) {
            drop(shard.release().await);
        }
    }

    /// Disturbs a group of `count` shards until the run ends: asks for yields, revokes shards, asks for the lease in
    /// ways that do not fit, and joins without claiming anything.
    pub async fn disturb_group(mut self, count: u32) {
        while !self.environment.is_ending() {
            self.pause(5_000).await;
            match self.rng.random_range(0..8) {
                0..4 => self.take_shard_away(count).await,
                4 => self.join_by_hand(None).await,
                5 => self.join_by_hand(Some(count + 1)).await,
                _ => self.join_by_hand(Some(count)).await,
            }
        }
    }

    async fn take_shard_away(&mut self, count: u32) {
        let name = format!("{GROUP}:{}", self.rng.random_range(0..count));
        let Outcome::Got { lease: Some(LeaseView { state: LeaseState::Held, token, .. }), .. } =
            self.get(name.clone(), false).await
        else {
            return;
        };
        if self.rng.random_bool(0.3) {
            self.revoke(name, token).await;
        } else {
            let drain_ms = self.pick(&[None, Some(0), Some(300)]);
            self.request_yield(&name, token, drain_ms, None).await;
        }
    }

    /// Asks for the lease of the group with a number of shards or with none, and gives up whatever that brings.
    async fn join_by_hand(&mut self, shards: Option<u32>) {
        let wait = self.between(100, 5_000);
        let mut asked = self.new_acquire(GROUP.into(), Duration::from_millis(500), Some(wait));
        asked.request_id = self.fresh();
        let (lease, terms) = (self.full_name(GROUP), Terms { shards, ..Terms::default() });
        self.environment.record(HistoryEvent::Terms { lease, holder: asked.holder.clone(), terms });
        match self.acquire_on(&asked, terms, false).await {
            Outcome::Refused { reason } if reason == "SHARDS_MISMATCH" => {
                self.environment.covered("request that fits no group refused");
            }
            _ => self.give_up(&asked).await,
        }
    }
}
