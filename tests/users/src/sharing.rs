//! Semaphores, readers and writers, priorities and several leases at once, as programs use them through the SDK.

use std::time::Duration;

use rand::{RngExt as _, seq::SliceRandom as _};
use tenure_checker::history::HistoryEvent;
use tenure_client::{Client, EndReason, Lease, LostReason};
use tokio::time::{sleep, timeout};

use crate::{
    Environment, User,
    holding::LOOK_EVERY,
    terms::{ACCOUNTS, POOL, PRIMARY, SCHEMA},
};

/// The duration of the leases of one call. It is longer than the time that the checker allows for their releases, so a
/// lease that only runs out is noticed.
const SET_DURATION: Duration = Duration::from_millis(1_500);

impl<E: Environment> User<E> {
    /// Takes permits of the semaphore until the run ends, with weights and limits that differ.
    pub async fn take_permits(self) {
        self.hold_on_terms(POOL, 700).await;
    }

    /// Is a reader or a writer, one time after the other, until the run ends.
    pub async fn read_or_write(self) {
        self.hold_on_terms(SCHEMA, 500).await;
    }

    /// Competes for one lease until the run ends, with priorities and drain times that differ.
    pub async fn compete(self) {
        self.hold_on_terms(PRIMARY, 2_000).await;
    }

    /// Holds a lease again and again, each time for at most `longest_ms`.
    async fn hold_on_terms(mut self, name: &str, longest_ms: u64) {
        while !self.environment.is_ending() {
            self.pause(400).await;
            let (holder, duration) = (self.fresh(), Duration::from_millis(self.pick(&[300, 600, 1_200])));
            let mut lease = self.new_lease(name, &holder, duration);
            lease = match self.rng.random_range(0..10) {
                0 => lease.wait_for(Duration::ZERO),
                // A first waiter that leaves must wake the next one.
                1..4 => lease.wait_for(self.between(20, 400)),
                _ => lease.wait_for(self.between(400, 4_000)),
            };
            let Ok(Ok(lease)) = timeout(self.between(200, 6_000), lease.acquire()).await else { continue };
            if lease.number().is_some_and(|number| number > 0) {
                self.environment.covered("sublease held beside another");
            }
            let how_long = self.quickly(1, longest_ms);
            self.work(&lease, how_long).await;
            self.leave(lease).await;
        }
    }

    /// Acts as the holder for a while. Most holders then step down when they are asked to, and the others work on.
    async fn work(&mut self, lease: &Lease, how_long: Duration) {
        let until_stop = if self.rng.random_bool(0.6) { self.between(0, 150) } else { how_long };
        let stepped_down = async {
            lease.yield_requested().await;
            self.environment.record(HistoryEvent::Yielding { token: lease.token() });
            sleep(until_stop).await;
            self.environment.covered("holder stepped down");
        };
        self.believe_until(lease, how_long, LOOK_EVERY, stepped_down).await;
        if matches!(lease.lost_reason(), Some(LostReason::Ended { reason: EndReason::Preempted })) {
            self.environment.covered("holder preempted");
        }
    }

    /// Releases a lease, sometimes to a successor, or lets it run out. A lease whose release fails runs out, too.
    async fn leave(&mut self, lease: Lease) {
        match self.rng.random_range(0..10) {
            0 => {}
            1..4 => match self.pick_successor(lease.name()).await {
                Some(successor) => {
                    if lease.release_to(successor).await.is_ok() {
                        self.environment.covered("released to a successor");
                    }
                }
                None => drop(lease.release().await),
            },
            _ => drop(lease.release().await),
        }
    }

    /// Takes two or three leases at once until the run ends, and names them in any order.
    pub async fn hold_several(mut self) {
        while !self.environment.is_ending() {
            self.pause(300).await;
            let mut names = ACCOUNTS.to_vec();
            names.shuffle(&mut self.rng);
            names.truncate(self.pick(&[2, 2, 3]));
            let (holder, wait) = (self.fresh(), self.between(50, 4_000));
            let wait = if self.rng.random_bool(0.3) { wait / 10 } else { wait };
            let asked: Vec<_> =
                names.iter().map(|name| self.new_lease(name, &holder, SET_DURATION).wait_for(wait)).collect();
            let leases = names.iter().map(|name| self.full_name(name)).collect();
            self.environment.record(HistoryEvent::AcquireAll { holder: holder.clone(), leases });
            // A call that is cancelled must leave nothing behind either.
            let held = timeout(self.between(100, 8_000), Client::acquire_all(asked)).await;
            let held = held.ok().and_then(Result::ok).unwrap_or_default();
            let leases = held.iter().map(|lease| self.full_name(lease.name())).collect();
            self.environment.record(HistoryEvent::AcquiredAll { holder, leases });
            self.environment.covered(if held.is_empty() { "several leases denied" } else { "several leases held" });
            let how_long = self.quickly(1, 400);
            let believe = async |at: usize| {
                if let Some(lease) = held.get(at) {
                    self.believe(lease, how_long, LOOK_EVERY).await;
                }
            };
            tokio::join!(believe(0), believe(1), believe(2));
            for lease in held {
                drop(lease.release().await);
            }
        }
        // The releases of a cancelled call would end with the process.
        let _ = timeout(Duration::from_secs(5), self.client.settled()).await;
    }
}
