//! The raft leader's lease clock: the time that has elapsed since the last applied stamp, added to that stamp. It reads
//! no clock, but takes readings.
//!
//! **Invariant**: stamps never decrease, and none runs more than [`MAX_STAMP_LEAD_MS`] milliseconds ahead of the lease
//! clock last applied. So the clock pauses while nothing can be committed, and neither an outage nor a suspended
//! machine ends every lease at once.
//!
//! **Invariant**: between two stamps, the lease clock gains less than 1 ms on either clock of the raft leader.

use std::time::Duration;

use tenure_lease::{LeaseTime, bug};

use crate::base::clock::Readings;

/// The milliseconds by which a stamp may be ahead of the clock last applied. That is more than the interval of ticks
/// plus a slow commit, so a healthy cluster never comes near it.
const MAX_STAMP_LEAD_MS: u64 = 1_000;

const _: () = assert!(
    MAX_STAMP_LEAD_MS * 10 <= tenure_lease::MAX_AHEAD_MS,
    "no stamp of a Raft leader comes near what makes an entry inert"
);

const NS_PER_MS: u64 = 1_000_000;

/// The clock of one raft leader for one term.
#[derive(Clone, Copy, Debug)]
pub(super) struct LeaseClock {
    /// The nanoseconds that the clock showed at the readings `at`.
    time_ns: u128,
    /// The readings that belong to `time_ns`.
    at: Readings,
    /// The newest stamp.
    last: LeaseTime,
}

impl LeaseClock {
    /// Starts from the clock last applied, once the blank entry of the term is applied.
    pub(super) fn anchored(applied: LeaseTime, now: Readings) -> Self {
        // bug_leader_clock: deadlines are instants of the raft leader's own clock, which differs from the next raft
        // leader's (hiqlite's node clock).
        let applied = if bug!("bug_leader_clock") { LeaseTime(now.boottime_ns / NS_PER_MS) } else { applied };
        Self { time_ns: nanoseconds(applied), at: now, last: applied }
    }

    /// Starts again in the same term after a loss of the quorum. Earlier stamps may still
    /// be committed, so the clock goes on from the newest of them.
    pub(super) fn anchor_again(&mut self, applied: LeaseTime, now: Readings) {
        if bug!("bug_clock_in_outage") {
            // Time passes while nothing can be renewed, and an outage ends every lease at once (Kubernetes' node
            // leases, k8s#65497's kind).
            return;
        }
        self.last = self.last.max(applied);
        (self.time_ns, self.at) = (nanoseconds(self.last), now);
    }

    /// Returns the stamp for an entry that is complete.
    pub(super) fn stamp(&mut self, now: Readings, applied: LeaseTime) -> LeaseTime {
        // Each step adds the smaller progress of the two clocks. The smaller progress over many steps would not do: a
        // clock that has fallen behind during the term would count while NTP slews it forward, by up to 8.3 %.
        let mut time_ns = self.time_ns + u128::from(now.elapsed_min(self.at));
        let ceiling = nanoseconds(applied.after(MAX_STAMP_LEAD_MS));
        let pauses = time_ns > ceiling && !bug!("bug_clock_in_outage") && !bug!("bug_leader_clock");
        if pauses {
            time_ns = ceiling;
        }
        // bug_clock_catches_up: the smaller progress is taken since the beginning of the term.
        if pauses || !bug!("bug_clock_catches_up") {
            (self.time_ns, self.at) = (time_ns, self.at.latest(now));
        }
        let time = LeaseTime(u64::try_from(time_ns / u128::from(NS_PER_MS)).unwrap_or(u64::MAX));
        self.last = time.max(applied).max(self.last);
        self.last
    }

    /// Returns the newest stamp, or the starting time if there is none.
    pub(super) fn last(&self) -> LeaseTime {
        self.last
    }

    /// Returns the time until a stamp can be `when` or later. It ignores [`MAX_STAMP_LEAD_MS`].
    pub(super) fn until(&self, when: LeaseTime, now: Readings) -> Duration {
        if when <= self.last {
            return Duration::ZERO;
        }
        let ahead = u64::try_from(nanoseconds(when).saturating_sub(self.time_ns)).unwrap_or(u64::MAX);
        Duration::from_nanos(ahead.saturating_sub(now.elapsed_min(self.at)))
    }
}

fn nanoseconds(time: LeaseTime) -> u128 {
    u128::from(time.0) * u128::from(NS_PER_MS)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at_ms(ms: u64) -> Readings {
        Readings { boottime_ns: ms * NS_PER_MS, monotonic_raw_ns: ms * NS_PER_MS }
    }

    #[test]
    fn clock_starts_where_the_last_raft_leader_left_it() {
        let mut clock = LeaseClock::anchored(LeaseTime(5_000), at_ms(900_000));
        assert_eq!(clock.last(), LeaseTime(5_000));
        assert_eq!(clock.stamp(at_ms(900_000), LeaseTime(5_000)), LeaseTime(5_000));
        assert_eq!(clock.stamp(at_ms(900_250), LeaseTime(5_000)), LeaseTime(5_250));
    }

    #[test]
    fn suspended_raft_leader_does_not_jump() {
        let mut clock = LeaseClock::anchored(LeaseTime(0), at_ms(0));
        assert_eq!(clock.stamp(at_ms(100), LeaseTime(0)), LeaseTime(100));
        // The machine was suspended for an hour and continues in the same term.
        assert_eq!(clock.stamp(at_ms(3_600_100), LeaseTime(100)), LeaseTime(1_100));
        // The clock goes on with the elapsed time, and the lost hour does not count.
        assert_eq!(clock.stamp(at_ms(3_600_150), LeaseTime(1_100)), LeaseTime(1_150));
        assert_eq!(clock.stamp(at_ms(3_601_100), LeaseTime(1_150)), LeaseTime(2_100));
    }

    #[test]
    fn suspension_seen_by_one_clock_only_does_not_count() {
        let mut clock = LeaseClock::anchored(LeaseTime(0), at_ms(0));
        let now = Readings { boottime_ns: 900 * NS_PER_MS, monotonic_raw_ns: 100 * NS_PER_MS };
        assert_eq!(clock.stamp(now, LeaseTime(0)), LeaseTime(100));
    }

    /// Stamps every 500 ms of true time, while the two clocks run at these rates in millionths. Returns the last stamp.
    fn run(clock: &mut LeaseClock, now: &mut Readings, seconds: u64, rates: [u64; 2]) -> u64 {
        for _ in 0..2 * seconds {
            now.boottime_ns += 500 * rates[0];
            now.monotonic_raw_ns += 500 * rates[1];
            clock.stamp(*now, clock.last());
        }
        clock.last().0
    }

    #[test]
    fn clock_that_is_slewed_forward_after_a_long_term_ends_no_hold_early() {
        // The quartz is 0.005 % fast for a day, and chrony then slews by one twelfth, which is its limit.
        for (term, slew) in
            [([1_000_000, 1_000_050], [1_083_333, 1_000_000]), ([1_000_050, 1_000_000], [1_000_000, 1_083_333])]
        {
            let mut now = Readings::default();
            let mut clock = LeaseClock::anchored(LeaseTime(0), now);
            let granted = run(&mut clock, &mut now, 24 * 3600, term);
            assert_eq!(run(&mut clock, &mut now, 15, slew) - granted, 15_000);
        }
    }

    #[test]
    fn older_readings_count_no_time_twice() {
        let mut clock = LeaseClock::anchored(LeaseTime(0), at_ms(0));
        for (ms, stamp) in [(300, 300), (100, 300), (400, 400)] {
            assert_eq!(clock.stamp(at_ms(ms), LeaseTime(0)), LeaseTime(stamp));
        }
    }

    #[test]
    fn clock_stands_still_while_nothing_is_applied() {
        let mut clock = LeaseClock::anchored(LeaseTime(7), at_ms(0));
        for second in 1..60 {
            assert_eq!(clock.stamp(at_ms(second * 1_000 + 500), LeaseTime(7)), LeaseTime(1_007));
        }
    }

    #[test]
    fn slow_commits_do_not_stop_the_clock() {
        let mut clock = LeaseClock::anchored(LeaseTime(0), at_ms(0));
        let mut applied = LeaseTime(0);
        for n in 1..1_000 {
            // Each entry is applied 950 ms after it was stamped, when the next one is stamped.
            let stamp = clock.stamp(at_ms(n * 950), applied);
            assert_eq!(stamp, LeaseTime(n * 950));
            applied = stamp;
        }
    }

    #[test]
    fn fractions_of_a_millisecond_are_not_lost() {
        let mut clock = LeaseClock::anchored(LeaseTime(0), Readings::default());
        let mut stamp = LeaseTime(0);
        for n in 1..=10_000_u64 {
            let ns = n * 100_900;
            stamp = clock.stamp(Readings { boottime_ns: ns, monotonic_raw_ns: ns }, stamp);
        }
        assert_eq!(stamp, LeaseTime(1_009));
    }

    #[test]
    fn clock_never_goes_back() {
        let mut clock = LeaseClock::anchored(LeaseTime(0), at_ms(1_000));
        assert_eq!(clock.stamp(at_ms(1_900), LeaseTime(0)), LeaseTime(900));
        // These readings are older than the last ones.
        assert_eq!(clock.stamp(at_ms(500), LeaseTime(0)), LeaseTime(900));
        // The quorum is back in the same term, and the last stamp may still be under way.
        clock.anchor_again(LeaseTime(0), at_ms(2_000));
        assert_eq!(clock.stamp(at_ms(2_001), LeaseTime(0)), LeaseTime(901));
        assert_eq!(clock.stamp(at_ms(2_950), LeaseTime(0)), LeaseTime(1_000));
        assert_eq!(clock.stamp(at_ms(2_950), LeaseTime(3_000)), LeaseTime(3_000));
    }

    #[test]
    fn clock_goes_on_at_once_after_a_pause_of_all_machines() {
        let mut clock = LeaseClock::anchored(LeaseTime(0), at_ms(0));
        assert_eq!(clock.stamp(at_ms(6_000), LeaseTime(0)), LeaseTime(1_000));
        clock.anchor_again(LeaseTime(0), at_ms(6_050));
        let granted = clock.stamp(at_ms(6_100), LeaseTime(0));
        assert_eq!(clock.until(granted.after(1_000), at_ms(6_100)), Duration::from_secs(1));
    }

    #[test]
    fn stamp_reaches_the_time_that_was_waited_for() {
        let mut clock = LeaseClock::anchored(LeaseTime(100), Readings::default());
        let half = Readings { boottime_ns: 500_000, monotonic_raw_ns: 500_000 };
        let wait = clock.until(LeaseTime(103), half);
        assert_eq!(wait, Duration::from_micros(2_500));
        let ns = 500_000 + u64::try_from(wait.as_nanos()).unwrap();
        let late = Readings { boottime_ns: ns, monotonic_raw_ns: ns };
        assert_eq!(clock.stamp(late, LeaseTime(100)), LeaseTime(103));
        assert_eq!(clock.until(LeaseTime(103), late), Duration::ZERO);
        assert_eq!(clock.until(LeaseTime(0), late), Duration::ZERO);
        assert_ne!(clock.until(LeaseTime(u64::MAX), late), Duration::ZERO);
    }
}
