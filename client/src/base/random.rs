//! The only file of this crate that draws random numbers: for jitter, for the order of the endpoints and for request
//! ids. None of them must be secret.

use std::{
    fmt::Write as _,
    ops::RangeInclusive,
    sync::{
        Mutex, OnceLock, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use rand::{
    RngExt, SeedableRng,
    rngs::{StdRng, SysRng},
};

/// The generator of a client and all its clones.
#[derive(Debug)]
pub(crate) struct Random {
    rng: Mutex<StdRng>,
    /// The name under which this client numbers its requests.
    client: OnceLock<u64>,
    requests: AtomicU64,
    /// The id of this process; 0 with a seed, so that holder names repeat as well.
    process: u32,
}

impl Random {
    /// Makes a generator that repeats its choices for the same seed, for tests and simulators.
    pub(crate) fn seeded(seed: u64) -> Self {
        Self::of(StdRng::seed_from_u64(seed), 0)
    }

    /// Makes a generator with a seed from the operating system.
    pub(crate) fn from_os() -> Self {
        let rng = StdRng::try_from_rng(&mut SysRng).expect("the operating system returns random numbers");
        Self::of(rng, std::process::id())
    }

    const fn of(rng: StdRng, process: u32) -> Self {
        Self { rng: Mutex::new(rng), client: OnceLock::new(), requests: AtomicU64::new(0), process }
    }

    fn with<T>(&self, f: impl FnOnce(&mut StdRng) -> T) -> T {
        f(&mut self.rng.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Returns a number below `bound`, or 0 if that is 0.
    pub(crate) fn below(&self, bound: usize) -> usize {
        if bound == 0 { 0 } else { self.with(|rng| rng.random_range(0..bound)) }
    }

    pub(crate) fn within(&self, range: RangeInclusive<Duration>) -> Duration {
        self.with(|rng| rng.random_range(range))
    }

    /// Returns between half of `delay` and all of it, so that clients that failed together do not come back together.
    pub(crate) fn jitter(&self, delay: Duration) -> Duration {
        delay.mul_f64(self.with(|rng| rng.random_range(0.5..=1.0)))
    }

    /// Returns a number from 0 to 1.
    pub(crate) fn fraction(&self) -> f64 {
        self.with(RngExt::random)
    }

    /// Makes the next numbered request id of this client. A namespace may end any number of holds that have such ids.
    pub(crate) fn request_id(&self) -> String {
        let client = *self.client.get_or_init(|| self.with(RngExt::random));
        let number = self.requests.fetch_add(1, Ordering::Relaxed) + 1;
        tenure_proto::numbered_request_id(client, number, self.with(RngExt::random))
    }

    /// Makes the end of a holder name: the process id, and the last twelve digits of a UUID.
    pub(crate) fn holder_suffix(&self) -> String {
        format!("{}-{}", self.process, &self.uuid()[24..])
    }

    /// Makes a random UUID (version 4).
    pub(crate) fn uuid(&self) -> String {
        let mut bytes: [u8; 16] = self.with(RngExt::random);
        bytes[6] = bytes[6] & 0x0f | 0x40;
        bytes[8] = bytes[8] & 0x3f | 0x80;
        let mut text = String::with_capacity(36);
        for (at, byte) in bytes.iter().enumerate() {
            let hyphen = if matches!(at, 4 | 6 | 8 | 10) { "-" } else { "" };
            let _ = write!(text, "{hyphen}{byte:02x}");
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_seed_gives_one_sequence() {
        let (a, b) = (Random::seeded(7), Random::seeded(7));
        assert_eq!(a.uuid(), b.uuid());
        assert_eq!(a.jitter(Duration::from_secs(1)), b.jitter(Duration::from_secs(1)));
        assert_ne!(a.uuid(), a.uuid());
    }

    #[test]
    fn request_ids_of_one_client_count_up_and_end_at_random() {
        let parts = |random: &Random| random.request_id().split('/').map(str::to_owned).collect::<Vec<_>>();
        let (one, other) = (Random::seeded(1), Random::seeded(2));
        let (first, second, foreign) = (parts(&one), parts(&one), parts(&other));
        assert_eq!([&first[0], &first[2], &second[2], &foreign[2]], ["tenure.dev", "1", "2", "1"]);
        assert!(first[1] == second[1] && first[1] != foreign[1] && first[3] != second[3]);
    }

    #[test]
    fn jitter_stays_between_half_and_all() {
        let random = Random::seeded(1);
        for _ in 0..1_000 {
            let delay = random.jitter(Duration::from_millis(100));
            assert!((Duration::from_millis(50)..=Duration::from_millis(100)).contains(&delay), "{delay:?}");
        }
    }

    #[test]
    fn uuid_has_the_form_of_version_4() {
        let random = Random::seeded(1);
        for _ in 0..100 {
            let uuid = random.uuid();
            let groups: Vec<&str> = uuid.split('-').collect();
            assert_eq!(groups.iter().map(|group| group.len()).collect::<Vec<_>>(), [8, 4, 4, 4, 12], "{uuid}");
            assert!(groups[2].starts_with('4') && groups[3].starts_with(['8', '9', 'a', 'b']), "{uuid}");
        }
    }
}
