//! Decides how long an attempt waits for its first response. See docs/contributing/sdk-rules.md.

use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

/// The number of silent attempts in a row after which the cluster is slow, rather than one replica dead.
const SILENCES_OF_SLOW_CLUSTER: u32 = 3;
/// The longest time to the first response of a stream that counts as quick.
const QUICK_RESPONSE: Duration = Duration::from_millis(500);
/// The number of short attempts, and the time of each. Behind one address, each may meet the same dead replica again.
const SHORT_ATTEMPTS: u32 = 6;
pub(super) const SHORT_TIMEOUT: Duration = Duration::from_secs(1);
/// The time after a broken stream in which new waits begin with short attempts too.
pub(super) const SUSPICION: Duration = Duration::from_secs(30);

/// Returns the silences after which an attempt to release is hedged, if that attempt lasts for `limit`.
pub(super) fn release_hedges(limit: Duration, must_search: bool) -> Vec<Duration> {
    (1..=SHORT_ATTEMPTS).map(|number| SHORT_TIMEOUT * number).filter(|delay| must_search && *delay < limit).collect()
}

/// The number of a client's attempts in a row that got no response, and the time at which the last of them ended.
#[derive(Debug, Default)]
pub(crate) struct Silences(Mutex<(u32, Duration)>);

impl Silences {
    fn lock(&self) -> MutexGuard<'_, (u32, Duration)> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts an attempt. Those that overlap count once, because one frozen replica explains them all.
    pub(super) fn add(&self, sent: Duration, now: Duration) {
        let (count, last) = &mut *self.lock();
        if sent >= *last {
            (*count, *last) = (count.saturating_add(1), now);
        }
    }

    /// Takes the cluster for slow until the next quick response.
    pub(crate) fn assume_slow(&self) {
        self.lock().0 = SILENCES_OF_SLOW_CLUSTER;
    }

    pub(super) fn reset(&self) {
        self.lock().0 = 0;
    }

    pub(super) fn is_cluster_slow(&self) -> bool {
        self.lock().0 >= SILENCES_OF_SLOW_CLUSTER
    }
}

/// What the earlier attempts of one call say about the next.
#[derive(Debug, Default)]
pub(super) struct Patience {
    was_quick: bool,
    short_attempts: u32,
}

impl Patience {
    /// Returns the time for the next attempt, given whether the client has found the cluster slow.
    pub(super) fn timeout(&self, configured: Duration, is_slow: bool) -> Duration {
        match (is_slow, self.short_attempts) {
            (true, _) => configured.saturating_mul(2),
            (false, 0) => configured,
            (false, _) => configured.min(SHORT_TIMEOUT),
        }
    }

    pub(super) const fn was_quick(&self) -> bool {
        self.was_quick
    }

    /// Notes the first response of an attempt.
    pub(super) fn responded(&mut self, latency: Duration) {
        *self = Self { was_quick: latency <= QUICK_RESPONSE, ..Self::default() };
    }

    /// Notes the end of a stream that has worked. Tells whether short attempts follow.
    pub(super) fn stream_broke(&mut self, endpoints: usize) -> bool {
        if self.was_quick && endpoints == 1 {
            self.shorten();
        }
        self.short_attempts > 0
    }

    pub(super) const fn shorten(&mut self) {
        self.short_attempts = SHORT_ATTEMPTS;
    }

    /// Notes an attempt that has failed before any response.
    pub(super) const fn failed(&mut self) {
        self.short_attempts = self.short_attempts.saturating_sub(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the seconds of the attempts that follow a broken stream, if none gets a response.
    fn timeouts(latency_ms: u64, endpoints: usize) -> [u64; 10] {
        let configured = Duration::from_secs(3);
        let mut patience = Patience::default();
        let (silences, mut now) = (Silences::default(), Duration::ZERO);
        patience.responded(Duration::from_millis(latency_ms));
        patience.stream_broke(endpoints);
        [(); 10].map(|()| {
            let timeout = patience.timeout(configured, silences.is_cluster_slow());
            patience.failed();
            now += timeout;
            // Another call is silent at the same time.
            (0..2).filter(|_| timeout >= configured).for_each(|_| silences.add(now - timeout, now));
            timeout.as_secs()
        })
    }

    #[test]
    fn attempts_are_short_behind_one_near_address_and_long_after_three_silences() {
        assert_eq!(timeouts(5, 1), [1, 1, 1, 1, 1, 1, 3, 3, 3, 6]);
        assert_eq!(timeouts(5, 3), [3, 3, 3, 6, 6, 6, 6, 6, 6, 6]);
        assert_eq!(timeouts(1_200, 1), timeouts(5, 3));
    }

    #[test]
    fn release_behind_one_address_is_hedged_every_second() {
        let hedges = |limit, must_search| release_hedges(Duration::from_secs(limit), must_search);
        assert_eq!(hedges(3, true), [1, 2].map(Duration::from_secs));
        assert_eq!(hedges(60, true).len(), 6);
        assert!(hedges(1, true).is_empty());
        assert!(hedges(3, false).is_empty());
    }
}
