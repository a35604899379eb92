//! Requests with `reclaim` that arrive after the death of their process, while the next one of that name works. Nobody
//! uses their answers, so they are not on record, and excuse no second holder.

use std::time::Duration;

use rand::RngExt as _;
use tenure_client::v1;
use tokio::time::timeout;

use crate::NarrowMargin as _;
use crate::{
    Environment, User,
    holding::LOOK_EVERY,
    shards::{DRAIN_MS, DURATION},
    terms::GROUP,
};

/// The time for which a rival works, and the duration of a late request for a whole lease.
const SHORT: Duration = Duration::from_millis(250);

impl<E: Environment> User<E> {
    /// Delivers such requests until the run ends: for a whole lease, and for the worker `holder` of `shards` shards.
    pub async fn outlive_requests(mut self, holder: String, shards: u32) {
        while !self.environment.is_ending() {
            self.pause(6_000).await;
            if self.rng.random_bool(0.7) {
                self.hold_beside_late_request(format!("{holder}-restarted")).await;
            } else {
                let late = self.new_acquire(GROUP.into(), DURATION, Some(DURATION)).request();
                let drain = Duration::from_millis(DRAIN_MS).try_into().ok();
                self.deliver(v1::AcquireRequest { holder: holder.clone(), shards, drain, ..late }).await;
            }
        }
    }

    async fn hold_beside_late_request(&mut self, name: String) {
        let (late, rival) = (self.new_acquire(name.clone(), SHORT, None), self.fresh());
        let lease = self.client.lease(name).namespace(&self.habits.namespace).narrow_duration(DURATION);
        let Ok(Ok(held)) = timeout(DURATION, lease.clone().holder(&late.holder).acquire()).await else { return };
        let living = self.clone();
        let others = async {
            self.deliver(late.request()).await;
            if let Ok(Ok(next)) = timeout(2 * DURATION, lease.holder(rival).wait_forever().acquire()).await {
                self.believe(&next, SHORT, LOOK_EVERY).await;
                drop(next.release().await);
            }
        };
        tokio::join!(living.believe(&held, DURATION, LOOK_EVERY), others);
    }

    /// Sends a request with `reclaim`, and in half of the cases the release by which its process has given it up.
    async fn deliver(&mut self, request: v1::AcquireRequest) {
        let v1::AcquireRequest { namespace, name, holder, request_id, .. } = request.clone();
        let mut answers = self.client.raw().acquire(v1::AcquireRequest { reclaim: true, ..request });
        if let Ok(Ok(Some(_))) = timeout(DURATION, answers.next()).await {
            self.environment.covered("request of an earlier life answered");
        }
        drop(answers);
        if self.rng.random_bool(0.5) {
            let release = v1::ReleaseRequest { namespace, name, holder, request_id, ..Default::default() };
            drop(self.client.raw().release(release).await);
        }
    }
}
