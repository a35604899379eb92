//! Decides when a renewal is sent, hedged, retried and given up, and where each attempt goes.
//!
//! Nothing here reads a clock, draws a random number or does I/O. Times count from any fixed moment, and `random` is a
//! number from 0 to 1. All SDKs make the same decisions, which sdk-tests/renewals.json records.
//! docs/contributing/sdk-rules.md has the rules.

use std::time::Duration;

/// The shortest silence after which a renewal is hedged.
const MIN_HEDGE_DELAY: Duration = Duration::from_millis(20);
/// The number of hedges of a client that can reach only one endpoint, and the shortest time between them. If a third of
/// all connections lead to a dead replica, one of 177,000 renewals meets no other.
const SEARCH_HEDGES: u32 = 10;
const MIN_SEARCH_STEP: Duration = Duration::from_millis(100);
/// The slowest response after which a silence is taken for a dead replica, and not for a busy cluster.
const QUICK_RESPONSE: Duration = Duration::from_secs(1);
/// The time for which a client believes a report of overload.
const OVERLOAD_TIME: Duration = Duration::from_secs(30);
/// The multiple of its last response time for which an overloaded cluster must be silent before a renewal is hedged.
const OVERLOAD_PATIENCE: u32 = 4;
/// The first back-off; each further one is twice as long, up to [`MAX_BACKOFF`].
pub(crate) const MIN_BACKOFF: Duration = Duration::from_millis(10);
pub(crate) const MAX_BACKOFF: Duration = Duration::from_millis(500);
const MAX_REJOIN_DELAY: Duration = Duration::from_secs(10);

/// Returns the time from sending a successful renewal to sending the next one.
pub(crate) fn renewal_delay(interval: Duration, granted: Duration, jitter: f64, random: f64) -> Duration {
    interval.min(granted / 3).mul_f64(jitter.mul_add(random.mul_add(2.0, -1.0), 1.0).max(0.0))
}

/// Returns the time of the next renewal after a report of overload: halfway from the sending of the last one to the
/// `end` of the hold. A cluster that cannot serve this rate in time cannot serve a higher one either. A program that
/// has chosen a short interval waits for three of them at most.
pub(crate) fn postponed(due: Duration, sent: Duration, end: Duration) -> Duration {
    due.max(sent + (end.saturating_sub(sent) / 2).min(due.saturating_sub(sent) * 3))
}

/// Returns the pause before a heartbeat asks for its lost lease again, after so many calls that have failed.
pub(crate) fn rejoin_delay(duration: Duration, failures: u32, random: f64) -> Duration {
    ((duration / 4).min(MAX_REJOIN_DELAY) / (4 >> failures.min(2))).mul_f64(random)
}

/// What the last renewal of a client has shown of the cluster.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Load {
    is_slow: bool,
    overloaded_until: Duration,
    response_time: Duration,
}

impl Load {
    /// Judges a response that has arrived at `now`, for an attempt that was `sent` then.
    pub(crate) fn of_response(now: Duration, sent: Duration, schedule: &Schedule, is_overloaded: bool) -> Self {
        let quick = if schedule.interval.is_zero() { QUICK_RESPONSE } else { schedule.interval.min(QUICK_RESPONSE) };
        let response_time = now.saturating_sub(sent);
        Self {
            is_slow: is_overloaded || response_time > quick,
            response_time,
            overloaded_until: if is_overloaded { now.saturating_add(OVERLOAD_TIME) } else { Duration::ZERO },
        }
    }

    /// Tells whether the cluster had time to spare, so that a client may open connections that it might not need.
    pub(crate) const fn is_light(self) -> bool {
        !self.is_slow
    }
}

/// The times of one renewal.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Schedule {
    begun: Duration,
    left: Duration,
    interval: Duration,
    /// The silence after which it is hedged.
    patience: Duration,
    may_search: bool,
}

impl Schedule {
    /// Plans a renewal that should succeed within the time `left`. A claim has an `interval` of zero.
    pub(crate) fn new(now: Duration, left: Duration, interval: Duration, load: Load) -> Self {
        let in_overload = (left - left / 4).max(load.response_time * OVERLOAD_PATIENCE);
        let patience = if now < load.overloaded_until { in_overload } else { left / 2 }.max(MIN_HEDGE_DELAY);
        Self { begun: now, left, interval, patience, may_search: load.is_light() }
    }

    fn step(&self) -> Duration {
        self.patience / SEARCH_HEDGES
    }

    /// Returns the time at which an attempt begins beside `open` others. The third waits for one and a half intervals,
    /// so that slow responses at most double what a client sends.
    pub(crate) fn attempt_due(&self, open: usize) -> Duration {
        let longer = self.patience.max(self.interval);
        self.begun.saturating_add(match open {
            0 => Duration::ZERO,
            1 => self.patience,
            2 => longer.saturating_add(longer / 2),
            _ => Duration::MAX,
        })
    }

    /// Returns the time of another attempt at the only reachable endpoint, where the newest was sent at `newest`.
    fn search_due(&self, open: usize, newest: Duration) -> Duration {
        if open > SEARCH_HEDGES as usize { Duration::MAX } else { newest + self.step().max(MIN_SEARCH_STEP) }
    }
}

/// The next thing to do for a renewal.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Step<E> {
    /// Send an attempt to this endpoint, on a connection that no other attempt uses. Then ask again.
    Send(E),
    /// Ask again at this time, or when an attempt ends.
    Wait(Duration),
    GiveUp,
}

/// The way in which an attempt has failed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Failed {
    pub(crate) has_connected: bool,
    /// The pause that the replica has asked for.
    pub(crate) retry_after: Duration,
}

/// The attempts of a renewal, at endpoints of the type `E`. An attempt is named by its index among the open ones.
#[derive(Debug)]
pub(crate) struct Race<E> {
    /// The endpoint of each open attempt, and the time of its sending. The oldest comes first.
    open: Vec<(E, Duration)>,
    /// The endpoints whose last attempt could not connect.
    unreachable: Vec<E>,
    failures: u32,
    /// The end of the back-off after a failure.
    resume_at: Duration,
}

impl<E: Clone + PartialEq> Race<E> {
    pub(crate) const fn new() -> Self {
        Self { open: Vec::new(), unreachable: Vec::new(), failures: 0, resume_at: Duration::ZERO }
    }

    /// Decides the next step. A response is of use until `end`. `endpoints` returns at least one, the preferred first.
    pub(crate) fn step(
        &mut self,
        now: Duration,
        schedule: &Schedule,
        end: Duration,
        endpoints: impl FnOnce() -> Vec<E>,
    ) -> Step<E> {
        if now >= end {
            return Step::GiveUp;
        }
        // Attempts that fail at once are not silent, and hedges would only multiply them.
        let first_hedge = |(_, oldest): &(E, Duration)| schedule.attempt_due(1).max(*oldest + schedule.step());
        let earliest = self.open.first().map_or_default(first_hedge).max(self.resume_at);
        if now < earliest {
            return Step::Wait(earliest.min(end));
        }
        match self.next_attempt(now, schedule, &endpoints()) {
            Some((due, endpoint)) if due <= now => {
                self.open.push((endpoint.clone(), now));
                Step::Send(endpoint)
            }
            next => Step::Wait(next.map_or(end, |(due, _)| due.min(end))),
        }
    }

    fn open_at(&self, endpoint: &E) -> usize {
        self.open.iter().filter(|(its, _)| its == endpoint).count()
    }

    /// Returns the earlier of two attempts: at an endpoint that is silent, and at one that has no attempt.
    fn next_attempt(&self, now: Duration, schedule: &Schedule, all: &[E]) -> Option<(Duration, E)> {
        let free = all.iter().filter(|it| self.open_at(it) == 0);
        let at_free = (schedule.attempt_due(all.len() - free.clone().count()), free.clone().next());
        let mut reachable = Vec::from_iter(all.iter().filter(|it| !self.unreachable.contains(it)));
        if reachable.is_empty() {
            reachable.extend(all);
        }
        let silent = Vec::from_iter(self.open.iter().filter(|(its, _)| reachable.contains(&its)));
        let due = match silent.last() {
            Some((_, newest)) if schedule.may_search && reachable.len() == 1 => {
                schedule.search_due(silent.len(), *newest)
            }
            _ => schedule.attempt_due(silent.len()),
        };
        let at_silent =
            (due, reachable.into_iter().min_by_key(|it| self.open_at(it)).filter(|it| self.open_at(it) > 0));
        let candidates = [at_silent, at_free].into_iter().filter_map(|(due, endpoint)| Some((due, endpoint?)));
        candidates.map(|(due, endpoint)| (due.max(now), endpoint.clone())).min_by_key(|(due, _)| *due)
    }

    /// Ends an attempt that has failed, and begins the back-off. A short lease gets as many attempts as a long one.
    pub(crate) fn failed(&mut self, now: Duration, schedule: &Schedule, attempt: usize, how: Failed, random: f64) {
        let endpoint = self.close(attempt);
        self.unreachable.retain(|its| *its != endpoint);
        self.unreachable.extend((!how.has_connected).then_some(endpoint));
        let longest = (schedule.left / 10).clamp(MIN_BACKOFF, MAX_BACKOFF);
        let backoff = (MIN_BACKOFF * (1 << self.failures.min(6))).max(how.retry_after).min(longest);
        self.failures = self.failures.saturating_add(1);
        self.resume_at = now.saturating_add(backoff.mul_f64(random.midpoint(1.0)));
    }

    /// Ends an attempt without a back-off, and returns its endpoint.
    pub(crate) fn close(&mut self, attempt: usize) -> E {
        self.open.remove(attempt).0
    }

    /// Ends all attempts but the one that got a response, whose stream carries the next renewals.
    pub(crate) fn won(&mut self, attempt: usize) {
        self.open.swap(0, attempt);
        self.open.truncate(1);
        self.open[0].1 = Duration::ZERO;
        self.unreachable.clear();
        (self.failures, self.resume_at) = (0, Duration::ZERO);
    }
}

#[cfg(test)]
mod tests;
