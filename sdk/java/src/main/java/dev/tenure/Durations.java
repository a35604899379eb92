package dev.tenure;

import java.time.Duration;
import java.time.temporal.ChronoUnit;

/** Checks the durations that a program gives. */
final class Durations {
    /** The longest duration that counts. Sums of a few of them still fit into the nanoseconds of the clock. */
    private static final Duration LONGEST = Duration.ofDays(10_000);
    private static final Duration LONGEST_DELAY = Duration.ofHours(24);

    private Durations() {}

    /** Returns the nanoseconds of an option, and refuses one that is missing or shorter than some milliseconds. */
    static long nanos(String option, Duration duration, long least) {
        if (duration == null || duration.compareTo(Duration.ofNanos(least)) < 0) {
            throw TenureException.misuse(option + " is " + duration + ", but must be a duration of "
                    + least / Clock.MILLISECOND + " ms or more, as Duration.ofSeconds(5) is");
        }
        return (duration.compareTo(LONGEST) > 0 ? LONGEST : duration).toNanos();
    }

    /** Returns a drain time or a wait before a preemption in whole milliseconds, or null if it is not set. */
    static Duration delay(String option, Duration delay) {
        if (delay != null && (delay.isNegative() || delay.compareTo(LONGEST_DELAY) > 0)) {
            throw TenureException.misuse(option + " is " + delay + ", but must be from 0 to 24 hours");
        }
        return delay == null ? null : delay.truncatedTo(ChronoUnit.MILLIS);
    }
}
