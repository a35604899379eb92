package dev.tenure;

import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.function.Supplier;

/**
 * One period of leadership, which {@link Election#runUntil} passes to its work. When the term is cancelled, the work's
 * thread is interrupted, and the work must stop its other threads and return. Threads may share a term.
 */
public final class Term {
    /** Why a term was cancelled. */
    public enum Cause {
        /** The application is shutting down, or has closed the client. */
        SHUTDOWN,
        /** The lease is lost. */
        LOST,
        /** The leader was asked to yield. */
        YIELD,
        /** The candidate's health check has failed. */
        UNHEALTHY,
        /** The work has ended without being cancelled. Only threads that outlive it see this. */
        WORK_ENDED
    }

    /** The work of a leader. */
    @FunctionalInterface
    public interface Work<E extends Exception> {
        /** Works until the term is cancelled. It must wait for the threads that it starts. */
        void run(Term term) throws E, InterruptedException;
    }

    /** The bound of each wait, because timers stand still while the machine is suspended. */
    private static final long MAX_WAIT = 250 * Clock.MILLISECOND;

    static {
        // A class whose initialisation fails on a full heap can never be used.
        Cause.values();
    }

    private final Lease lease;
    /** Returns the cause that applies now, or null. */
    private final Supplier<Cause> currentCause;
    private final Thread worker;
    private final CountDownLatch cancelled = new CountDownLatch(1);
    private final Object interruptLock = new Object();
    private volatile Cause cause;
    private boolean wasInterrupted;

    Term(Lease lease, Thread worker, Supplier<Cause> currentCause) {
        this.lease = lease;
        this.worker = worker;
        this.currentCause = currentCause;
    }

    /** Returns the name of this candidate. */
    public String holder() {
        return lease.holder();
    }

    /** Returns the fencing token, which is larger than those of all earlier terms. */
    public long token() {
        return lease.token();
    }

    /**
     * Reads the clock, and returns whether the work must stop. Call it before each step. On the work's thread, a result
     * of true clears the interrupt of the cancellation, so that the cleanup can make blocking calls.
     */
    public boolean isCancelled() {
        if (!refresh()) {
            return false;
        }
        if (Thread.currentThread() == worker) {
            // The interrupt must not arrive later, in the middle of the cleanup.
            interruptOnce();
            Thread.interrupted();
        }
        return true;
    }

    /** Reads the clock, and returns the first cause of the cancellation, or nothing if there is none. */
    public Optional<Cause> cancellationCause() {
        return isCancelled() ? Optional.of(cause) : Optional.empty();
    }

    /**
     * Reads the clock, and returns whether this process holds the lease. After a shutdown, a yield request or a failed
     * health check, that is true until the work ends or the lease is lost.
     */
    public boolean isLeader() {
        return lease.hold.remaining(Clock.now()) > 0 && !lease.work.hasEnded();
    }

    /** Reads the clock, and returns how long the term lasts if no renewal succeeds. */
    public Duration remaining() {
        return lease.work.hasEnded() ? Duration.ZERO : lease.remaining();
    }

    /** Reads the clock, and throws a {@link LeaseLostException} with the reason once the lease is no longer held. */
    public void check() {
        lease.check();
    }

    /** Does what {@link Lease#lost} does, for work that goes on for a while after a shutdown or a yield. */
    public CompletableFuture<LeaseLostException> lost() {
        return lease.lost();
    }

    /** Returns what is left of the drain time, or nothing if nobody has asked this leader to yield. */
    public Optional<Duration> yieldIn() {
        return lease.yieldIn();
    }

    /** Sets the result that the release reports. Work that throws is followed by no release. */
    public void setResult(HoldResult result) {
        lease.setResult(result);
    }

    /** Names the waiter to which the release hands the lease. If none of that name waits, the first is next. */
    public void setSuccessor(String holder) {
        lease.successorAtClose = Lease.checkedSuccessor(holder);
    }

    /** Waits until the term is cancelled, as {@link #awaitCancellation(Duration)} does. */
    public void awaitCancellation() throws InterruptedException {
        await(Long.MAX_VALUE);
    }

    /**
     * Waits at most for this time, and returns whether the term is cancelled, as {@link #isCancelled} does.
     *
     * @throws InterruptedException if the thread is interrupted while the term is not cancelled
     */
    public boolean awaitCancellation(Duration timeout) throws InterruptedException {
        if (timeout == null) {
            throw TenureException.misuse("timeout is null: pass a duration, or call awaitCancellation() without one");
        }
        return await(Math.max(TimeUnit.NANOSECONDS.convert(timeout), 0));
    }

    private boolean await(long timeout) throws InterruptedException {
        boolean isWorker = Thread.currentThread() == worker;
        long begun = Clock.now();
        while (!isCancelled()) {
            long left = timeout - (Clock.now() - begun);
            if (left <= 0) {
                return false;
            }
            try {
                cancelled.await(Math.min(left, MAX_WAIT), TimeUnit.NANOSECONDS);
            } catch (InterruptedException interrupted) {
                if (!isWorker || !refresh()) {
                    throw interrupted;
                }
            }
        }
        return true;
    }

    /**
     * Replaces the data that observers see with this leader (at most 4 KiB).
     *
     * @throws LeaseLostException if the lease is lost
     * @throws TenureException if the data is not known to be published, which does not end the term
     */
    public void publish(byte[] data) throws InterruptedException {
        if (data == null) {
            throw TenureException.misuse("data is null: pass an empty array to clear the data");
        }
        lease.publish(data);
    }

    /** Cancels the term if there is a cause, and returns whether it is cancelled. */
    boolean refresh() {
        Cause current = cause == null ? currentCause.get() : null;
        if (current != null) {
            cancel(current);
        }
        return cause != null;
    }

    /** Cancels the term, unless an earlier cause has. */
    void cancel(Cause why) {
        synchronized (cancelled) {
            if (cause == null) {
                cause = why;
            }
        }
        cancelled.countDown();
    }

    /** Sends the interrupt of the cancellation, unless it was sent. */
    void interruptOnce() {
        synchronized (interruptLock) {
            if (!wasInterrupted) {
                wasInterrupted = true;
                worker.interrupt();
            }
        }
    }
}
