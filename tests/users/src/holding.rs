//! Leases as most programs use them: acquired through the SDK, which keeps them alive, then released or dropped.

use std::{pin::pin, time::Duration};

use rand::RngExt as _;
use tenure_checker::history::{Belief, HistoryEvent};
use tenure_client::{Lease, Step};

use crate::NarrowMargin as _;
use crate::{Environment, User, lead};

/// The beginning of the note that a keeper records when it loses its lease.
pub const LOST: &str = "lost ";

/// The lease of the election.
pub const ELECTION: &str = "election";

/// The time between two looks at a hold.
pub(crate) const LOOK_EVERY: Duration = Duration::from_millis(4);

impl<E: Environment> User<E> {
    /// Holds one lease after the other until the run ends.
    pub async fn hold(mut self) {
        while !self.environment.is_ending() {
            self.pause(400).await;
            let (name, duration) = (self.lease(), self.duration());
            let namespace = &self.habits.namespace;
            let mut lease = self.client.lease(name).namespace(namespace).narrow_duration(duration).holder(self.fresh());
            lease = lease.claim_first(false);
            if self.rng.random_bool(0.7) {
                lease = lease.wait_for(self.between(100, 4_000));
            }
            let mut attempt = lease.begin().expect("the lease has a name and a duration");
            let give_up_after = self.between(200, 6_000);
            let held = tokio::time::timeout(give_up_after, async {
                loop {
                    match attempt.next().await {
                        Ok(Step::Held(lease)) => return Some(lease),
                        Ok(Step::Queued { .. }) => {}
                        Ok(Step::Denied(_)) | Err(_) => return None,
                    }
                }
            });
            // An attempt that is dropped in the middle gives its place in the queue, or its grant, back.
            let Ok(Some(lease)) = held.await else { continue };
            let how_long = self.quickly(1, 5_000);
            let release = self.rng.random_bool(0.7);
            self.believe(&lease, how_long, LOOK_EVERY).await;
            if release {
                // A lease whose release fails expires.
                drop(lease.release().await);
            }
        }
    }

    /// Stands for election until the run ends, and leads for a short time whenever it wins.
    pub async fn elect(mut self) {
        let election = self
            .client
            .election(ELECTION)
            .namespace(&self.habits.namespace)
            .holder(self.name.clone())
            .duration(Duration::from_millis(1_500))
            .build()
            .expect("the election has a name and a duration");
        while !self.environment.is_ending() {
            let give_up_after = self.between(500, 8_000);
            let Ok(Ok(leadership)) = tokio::time::timeout(give_up_after, lead(election.clone())).await else {
                continue;
            };
            let how_long = self.quickly(100, 3_000);
            self.believe(leadership.lease(), how_long, LOOK_EVERY).await;
            if self.rng.random_bool(0.7) {
                drop(leadership.resign().await);
            } else {
                drop(leadership);
                self.environment.rest(Duration::from_millis(50)).await;
            }
        }
    }

    /// Keeps one lease until the run ends. Records a note, which begins with [`LOST`], whenever it loses the lease: only
    /// the caller knows whether that was to be expected.
    pub async fn keep(self, name: String, duration: Duration) {
        while !self.environment.is_ending() {
            let lease = self.client.lease(&name).namespace(&self.habits.namespace).narrow_duration(duration);
            let Ok(lease) = lease.holder(&self.name).reclaim(true).acquire().await else {
                self.environment.rest(Duration::from_millis(100)).await;
                continue;
            };
            self.believe(&lease, Duration::MAX, 5 * LOOK_EVERY).await;
            if self.environment.is_ending() {
                drop(lease.release().await);
            } else {
                let why = lease.lost_reason().map_or_else(|| "no reason".into(), |reason| format!("{reason}"));
                self.environment
                    .record(HistoryEvent::Note { node: self.name.clone(), text: format!("{LOST}{name}: {why}") });
            }
        }
    }

    /// Acts as the holder of a lease for a while, and records from when to when it believes that it is one.
    pub(crate) async fn believe(&self, lease: &Lease, how_long: Duration, every: Duration) {
        self.believe_until(lease, how_long, every, std::future::pending()).await;
    }

    /// Acts as [`Self::believe`] does, but ends early when `stop` is ready.
    pub(crate) async fn believe_until(
        &self,
        lease: &Lease,
        how_long: Duration,
        every: Duration,
        stop: impl Future<Output = ()>,
    ) {
        let mut stop = pin!(stop);
        let number = lease.number().map(|number| format!(":{number}")).unwrap_or_default();
        let environment = &self.environment;
        let until = environment.now().saturating_add(u64::try_from(how_long.as_nanos()).unwrap_or(u64::MAX));
        let belief = environment.next_id();
        let (mut deadline, mut last) = (0, None);
        loop {
            // The time is read first. A pause of this process between the two lines can only shorten the belief on
            // record, so a belief that lasts beyond its deadline still shows.
            let now = environment.now();
            if !lease.is_held() {
                environment.covered("lease lost by its holder");
                break;
            }
            last = Some(now);
            let new = environment.true_time(lease.deadline());
            if new != deadline {
                deadline = new;
                let name = self.full_name(lease.name()) + &number;
                let (holder, token) = (lease.holder().to_owned(), lease.token());
                environment
                    .record_at(now, HistoryEvent::Believe(Belief { belief, lease: name, holder, token, deadline }));
            }
            if now >= until || environment.is_ending() {
                break;
            }
            if tokio::time::timeout(every, &mut stop).await.is_ok() {
                break;
            }
            // It acts without another look at the lease, as careless programs do. Fencing tokens are for that.
            environment.act_as_holder(lease).await;
        }
        if let Some(last) = last {
            environment.record_doubt(belief, last);
        }
    }
}
