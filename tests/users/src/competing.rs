//! Operations that meet: several for one token at the end of a short lease, and one request sent twice at once.

use std::time::Duration;

use rand::RngExt as _;
use tenure_checker::history::Outcome;
use tenure_client::Client;

use crate::{Environment, User};

/// The longest time, in milliseconds, between a lease's deadline and the operations that compete there.
const EDGE_MS: u64 = 12;

impl<E: Environment> User<E> {
    /// Renews short leases right before, at and after their deadlines until the run ends, and releases them or repeats
    /// their requests at the same time.
    pub async fn race_deadlines(mut self) {
        while !self.environment.is_ending() {
            let duration_ms = self.rng.random_range(100..180);
            let wait = if self.rng.random_bool(0.5) { Some(self.between(50, 800)) } else { None };
            let name = self.lease();
            let asked = self.new_acquire(name, Duration::from_millis(duration_ms), wait);
            let Outcome::Granted { lease, .. } = self.acquire(&asked).await else {
                let pause = self.between(1, 30);
                self.environment.rest(pause).await;
                continue;
            };
            for _ in 0..self.rng.random_range(1..5) {
                let early = self.rng.random_range(0..EDGE_MS * 2);
                self.environment.rest(Duration::from_millis(duration_ms + EDGE_MS - early)).await;
                let competitor = self.rng.random_range(0..3);
                let renewal = self.renew(&asked.name, lease.token, None);
                let renewed = match competitor {
                    0 => tokio::join!(renewal, self.release(&asked.name, lease.token)).0,
                    1 => tokio::join!(renewal, self.acquire(&asked)).0,
                    _ => renewal.await,
                };
                if matches!(renewed, Outcome::Lost { .. }) || self.environment.is_ending() {
                    break;
                }
            }
            self.acquire(&asked).await;
            if self.rng.random_bool(0.3) {
                self.release(&asked.name, lease.token).await;
            }
        }
    }

    /// Sends each request twice at once until the run ends, through two clients that begin at different replicas, and
    /// then a third time.
    pub async fn send_twice(mut self, clients: [Client; 2]) {
        let [one, other] = clients.map(|client| self.through(client));
        while !self.environment.is_ending() {
            let wait = if self.rng.random_bool(0.5) { Some(self.between(50, 1_500)) } else { None };
            let (name, duration) = (self.lease(), self.duration());
            let asked = self.new_acquire(name, duration, wait);
            let (first, second) = tokio::join!(one.acquire(&asked), other.acquire(&asked));
            for outcome in [first, second] {
                if let Outcome::Granted { lease, .. } = outcome {
                    one.renew(&asked.name, lease.token, None).await;
                    other.release(&asked.name, lease.token).await;
                    break;
                }
            }
            // The grant, if there was one, is over. This request must not be granted again.
            other.acquire(&asked).await;
            let pause = self.between(1, 60);
            self.environment.rest(pause).await;
        }
    }
}
