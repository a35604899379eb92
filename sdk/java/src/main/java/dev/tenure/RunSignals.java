package dev.tenure;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.locks.LockSupport;

/** The shutdown and the health of one run of an election. Any thread sets them, and the supervising thread waits. */
final class RunSignals {
    /** The bound of each wait, so that a missed wake-up or a suspended machine causes only a short delay. */
    private static final long MAX_WAIT = 250 * Clock.MILLISECOND;

    private final Client client;
    private volatile Thread supervisor;
    private volatile boolean isShutdownRequested;
    private volatile boolean wasInterrupted;
    private volatile boolean isHealthy;
    private volatile long stepDowns;
    /** Completing it withdraws the candidate from the queue. */
    private volatile CompletableFuture<Void> withdrawal = new CompletableFuture<>();

    RunSignals(Client client, boolean isHealthy) {
        this.client = client;
        this.isHealthy = isHealthy;
    }

    void superviseOnThisThread() {
        supervisor = Thread.currentThread();
    }

    boolean isSupervisor(Thread thread) {
        return thread == supervisor;
    }

    void requestShutdown() {
        isShutdownRequested = true;
        wake();
        withdrawal.complete(null);
    }

    /** Records an interrupt of the supervising thread, which is a shutdown. */
    void noteInterrupt() {
        wasInterrupted = true;
        isShutdownRequested = true;
    }

    boolean isShuttingDown() {
        if (Thread.currentThread() == supervisor && Thread.interrupted()) {
            noteInterrupt();
        }
        return isShutdownRequested || client.isClosed();
    }

    boolean wasInterrupted() {
        return wasInterrupted;
    }

    /** Records the result of a health check. Only one thread may call it. */
    void reportHealth(boolean passed, boolean mustStepDown) {
        isHealthy = passed;
        if (mustStepDown) {
            stepDowns++;
        }
        wake();
        if (!passed) {
            withdrawal.complete(null);
        }
    }

    /** Returns a count, so that a term sees a demand to step down even if the next check has passed. */
    long stepDowns() {
        return stepDowns;
    }

    boolean isHealthy() {
        return isHealthy;
    }

    boolean mayCampaign() {
        return !isShuttingDown() && isHealthy;
    }

    /** Returns a future that completes when the candidate must leave the queue. Check {@link #mayCampaign} after it. */
    CompletableFuture<Void> newWithdrawal() {
        withdrawal = new CompletableFuture<>();
        return withdrawal;
    }

    void wake() {
        LockSupport.unpark(supervisor);
    }

    /** Waits at most for this time, and may return early. The caller must then call {@link #isShuttingDown}. */
    void await(long nanos) {
        LockSupport.parkNanos(Math.min(nanos, MAX_WAIT));
    }

    /** Waits for this time, or until a shutdown. */
    void sleep(long nanos) {
        for (long until = Clock.now() + nanos; !isShuttingDown() && Clock.now() < until; ) {
            await(until - Clock.now());
        }
    }
}
