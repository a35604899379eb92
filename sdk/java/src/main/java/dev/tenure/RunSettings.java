package dev.tenure;

import java.time.Duration;
import java.util.function.Consumer;

/** The settings of {@link Election#runUntil} and {@link Elector}. Callbacks are null unless they are set. */
final class RunSettings {
    /** The timing of the lease. */
    final Hold.Terms terms;
    Runnable onStopped;
    Consumer<Election.Leader> onNewLeader;
    Election.HealthCheck healthCheck;
    long checkInterval = Clock.SECOND;
    long checkTimeout;
    int checkFailures = 1;

    /** Makes the defaults. The time to stop is null unless the application has set it. */
    RunSettings(Duration duration, Duration stopBefore) {
        long nanos = duration.toNanos();
        var longest = Hold.Terms.of(nanos, stopBefore == null ? Duration.ofNanos(nanos / 3) : stopBefore);
        terms = new Hold.Terms(longest.stopBefore(), Math.min(renewalInterval(nanos), longest.renewEvery()));
        checkTimeout = Math.max(nanos / 3, Clock.SECOND);
    }

    RunSettings(RunSettings other) {
        terms = other.terms;
        onStopped = other.onStopped;
        onNewLeader = other.onNewLeader;
        healthCheck = other.healthCheck;
        checkInterval = other.checkInterval;
        checkTimeout = other.checkTimeout;
        checkFailures = other.checkFailures;
    }

    static long renewalInterval(long duration) {
        return duration / 15 * 2;
    }
}
