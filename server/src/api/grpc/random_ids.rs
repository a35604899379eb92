//! Random numbers that clients cannot predict, whichever of them they have seen: request ids and page tokens.

use parking_lot::Mutex;
use rand::{Rng, SeedableRng, rngs::StdRng};

/// Generates the numbers with `StdRng`, a cryptographic generator: its past output does not reveal what comes next.
#[derive(Debug)]
pub(super) struct RandomIds(Mutex<StdRng>);

impl RandomIds {
    /// Creates a generator. The seed must be random, and must never leave this process.
    pub(super) fn new(seed: u64) -> Self {
        Self(Mutex::new(StdRng::seed_from_u64(seed)))
    }

    pub(super) fn next(&self) -> u128 {
        self.0.lock().random()
    }
}
