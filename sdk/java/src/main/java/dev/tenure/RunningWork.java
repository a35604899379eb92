package dev.tenure;

import java.time.Duration;

/** The progress of one work callback. Its lease must not be released while it runs. */
final class RunningWork {
    private static final long NEVER = Long.MAX_VALUE;
    private static final long MAX_DEFAULT_CLOSE_TIME = 5 * Clock.SECOND;

    final Lease lease;
    /** How long a closing client waits for this work. */
    final long closeTime;
    private final Thread thread;
    private volatile boolean hasEnded;
    private volatile long givenUpAt = NEVER;

    RunningWork(Lease lease, Duration duration, Thread thread) {
        this.lease = lease;
        this.thread = thread;
        closeTime = Math.max(lease.hold.terms.stopBefore(), Math.min(duration.toNanos() / 3, MAX_DEFAULT_CLOSE_TIME));
    }

    void end() {
        hasEnded = true;
    }

    boolean hasEnded() {
        return hasEnded;
    }

    boolean isOnThisThread() {
        return thread == Thread.currentThread();
    }

    /** Stops waiting for the work. Its lease then expires. */
    void giveUp() {
        givenUpAt = Math.min(givenUpAt, Clock.now());
        lease.expire();
    }

    /** Returns the time at which the work was given up, or Long.MAX_VALUE. */
    long givenUpAt() {
        return givenUpAt;
    }
}
