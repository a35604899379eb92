package dev.tenure;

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

    /** Makes the defaults. */
    RunSettings(Acquire request) {
        terms = request.terms();
        checkTimeout = Math.max(request.duration().toNanos() / 3, Clock.SECOND);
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
}
