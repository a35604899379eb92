//! Delays between attempts, for every part of a replica that tries again.

use std::time::Duration;

use rand::{Rng, RngExt as _};

/// The delay after a failure that another replica, or a change of the raft leader, can end within moments.
pub(crate) const RETRY_DELAY: Duration = Duration::from_millis(20);

/// A series of delays that double up to a bound.
#[derive(Clone, Debug)]
pub(crate) struct Backoff {
    first: Duration,
    next: Duration,
    max: Duration,
}

impl Backoff {
    /// Makes a series that begins with `first` and has no delay above `max`.
    pub(crate) const fn new(first: Duration, max: Duration) -> Self {
        Self { first, next: first, max }
    }

    /// Returns the delay before the next attempt, and doubles the one after it.
    pub(crate) fn next_delay(&mut self) -> Duration {
        let delay = self.next;
        self.next = (delay * 2).min(self.max);
        delay
    }

    /// Returns the next delay and up to half of it more, at random. Callers that failed together then try again at
    /// different times.
    pub(crate) fn next_jittered_delay(&mut self, rng: &mut impl Rng) -> Duration {
        self.next_delay().mul_f64(rng.random_range(1.0..1.5))
    }

    /// Begins the series anew, because an attempt succeeded or the cause of the failures may be gone.
    pub(crate) fn reset(&mut self) {
        self.next = self.first;
    }
}

#[cfg(test)]
mod tests {
    use rand::{SeedableRng as _, rngs::SmallRng};

    use super::*;

    #[test]
    fn delays_double_up_to_the_bound_and_begin_anew_after_a_reset() {
        let mut backoff = Backoff::new(RETRY_DELAY, Duration::from_millis(100));
        let mut delays = || [(); 5].map(|()| backoff.next_delay().as_millis());
        assert_eq!(delays(), [20, 40, 80, 100, 100]);
        backoff.reset();
        assert_eq!(backoff.next_delay(), RETRY_DELAY);
    }

    #[test]
    fn jitter_adds_at_most_half() {
        let mut rng = SmallRng::seed_from_u64(1);
        let mut backoff = Backoff::new(RETRY_DELAY, RETRY_DELAY);
        for _ in 0..100 {
            let delay = backoff.next_jittered_delay(&mut rng);
            assert!(delay >= RETRY_DELAY && delay < RETRY_DELAY.mul_f64(1.5), "{delay:?}");
        }
    }
}
