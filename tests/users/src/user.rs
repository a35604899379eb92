//! A user, its habits and its random choices.

use std::{sync::Arc, time::Duration};

use rand::{RngExt as _, SeedableRng as _, rngs::ChaCha12Rng};
use tenure_client::Client;

use crate::Environment;

/// The range of a user's choices.
#[derive(Clone, Debug)]
pub struct Habits {
    /// The namespace of every lease that it uses.
    pub namespace: String,
    /// The number of leases that all users compete for.
    pub leases: u64,
    /// The durations that it asks for.
    pub durations: Vec<Duration>,
    /// The factor by which its pauses and holds are shorter than usual.
    pub speed: u64,
}

/// One task of a program that uses the SDK, with everything that it does on record.
#[derive(Debug)]
pub struct User<E> {
    /// Clocks, the record, and the end of the run.
    pub environment: E,
    /// The client that the task shares with the others of its process.
    pub client: Client,
    /// The name of the process, its boot and the task: unique in the history.
    pub name: String,
    /// The range of its choices.
    pub habits: Arc<Habits>,
    /// The source of its choices. Two users with the same seed make the same choices.
    pub rng: ChaCha12Rng,
}

/// A clone repeats the choices of its original. The generator is not `Clone` itself, so its state is copied.
impl<E: Clone> Clone for User<E> {
    fn clone(&self) -> Self {
        Self {
            environment: self.environment.clone(),
            client: self.client.clone(),
            name: self.name.clone(),
            habits: Arc::clone(&self.habits),
            rng: ChaCha12Rng::deserialize_state(&self.rng.serialize_state()),
        }
    }
}

impl<E: Environment> User<E> {
    /// Creates a user that does nothing yet.
    #[must_use]
    pub fn new(environment: E, client: Client, name: String, habits: &Arc<Habits>, seed: u64) -> Self {
        Self { environment, client, name, habits: Arc::clone(habits), rng: ChaCha12Rng::seed_from_u64(seed) }
    }

    /// Returns the same user with another client.
    #[must_use]
    pub fn through(&self, client: Client) -> Self {
        Self { client, ..self.clone() }
    }

    /// Picks a time between two numbers of milliseconds.
    pub fn between(&mut self, least: u64, most: u64) -> Duration {
        Duration::from_millis(self.rng.random_range(least..most))
    }

    /// Picks a time as [`Self::between`] does, at most `most` milliseconds at the usual speed.
    pub(crate) fn quickly(&mut self, least: u64, most: u64) -> Duration {
        self.between(least, most / self.habits.speed)
    }

    /// Waits for a random time of at most `most` milliseconds at the usual speed.
    pub(crate) async fn pause(&mut self, most: u64) {
        let length = self.quickly(1, most);
        self.environment.rest(length).await;
    }

    /// Picks one of the leases that all users compete for.
    pub fn lease(&mut self) -> String {
        format!("l{}", self.rng.random_range(0..self.habits.leases))
    }

    /// Picks a duration to ask for.
    pub fn duration(&mut self) -> Duration {
        let at = self.rng.random_range(0..self.habits.durations.len());
        self.habits.durations[at]
    }

    /// Returns a new name for a holder or a request.
    pub fn fresh(&mut self) -> String {
        format!("{}-{:08x}", self.name, self.rng.random::<u32>())
    }

    /// Returns a new request id. Most are numbered, with this user as their client.
    pub fn request_id(&mut self) -> String {
        let (fresh, number) = (self.fresh(), self.environment.next_id());
        if self.rng.random_ratio(1, 3) { fresh } else { format!("tenure.dev/{}/{number}/", self.name) }
    }

    /// Returns the name of a lease as the history writes it.
    #[must_use]
    pub fn full_name(&self, lease: &str) -> String {
        format!("{}/{lease}", self.habits.namespace)
    }
}
