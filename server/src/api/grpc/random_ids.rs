//! Random numbers that clients cannot predict, whichever of them they have seen: request ids and page tokens.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use rand::{RngExt as _, SeedableRng, rngs::StdRng};

/// Generates the numbers with `StdRng`, a cryptographic generator: its past output does not reveal what comes next.
#[derive(Debug)]
pub(super) struct RandomIds {
    rng: Mutex<StdRng>,
    /// The client as which this replica numbers requests that came without an id.
    client: u64,
    requests: AtomicU64,
}

impl RandomIds {
    /// Creates a generator. The seed must be random, and must never leave this process.
    pub(super) fn new(seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        Self { client: rng.random(), rng: Mutex::new(rng), requests: AtomicU64::new(0) }
    }

    pub(super) fn next(&self) -> u128 {
        self.rng.lock().random()
    }

    /// Returns a numbered request id, whose hold costs the lease table no memory for long.
    pub(super) fn numbered_request_id(&self) -> String {
        tenure_proto::numbered_request_id(self.client, self.requests.fetch_add(1, Ordering::Relaxed) + 1, self.next())
    }
}
