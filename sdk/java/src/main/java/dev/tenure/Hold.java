package dev.tenure;

import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/** The deadline of one grant. Its end is final. */
final class Hold {
    /** The due time of a hold whose renewal is on its way. */
    static final long UNANSWERED = Long.MAX_VALUE;

    // As constants, these strings exist before the heap can be full.
    static final String NOT_RENEWED = "NOT_RENEWED";
    static final String RELEASED = "RELEASED";
    static final String WORK_FAILED = "WORK_FAILED";
    static final String PREEMPTED = "PREEMPTED";
    static final String REVOKED = "REVOKED";
    private static final String KEPT = ShardSet.KEPT;

    /** The jitter is the share of renewEvery by which the intervals vary. */
    record Terms(long stopBefore, long renewEvery, double jitter) {
        Terms(long stopBefore, long renewEvery) {
            this(stopBefore, renewEvery, 0);
        }

        /**
         * Returns the terms for a duration. A stopBefore of null means the default. Any other is padded, because the
         * JVM has no unslewed clock, and one that is slowed by 8.3 % misses a tenth of the duration.
         */
        static Terms of(long duration, Duration stopBefore) {
            long stop = stopBefore == null ? duration / 3 : Math.min(stopBefore.toNanos() + duration / 10, duration / 3);
            return new Terms(stop, duration * 2 / 15);
        }

        /**
         * Tells whether a holder may act on a grant from the queue before it claims it, which it must within 2 s. The
         * clock may have been slewed during the wait, and stopBefore allows for the slew of one duration at most.
         */
        boolean mayActBeforeClaim(long duration, long validFor, long elapsed) {
            long left = safeDuration(validFor) - elapsed;
            long whole = Math.min(duration, Renewal.CLAIM_TIME);
            return left >= whole / 2 + stopBefore && left <= whole && validFor <= duration;
        }

        /** Returns the time that keeps the first renewal out of the way of the release of a short hold. */
        long claimDelay() {
            return Math.min(50 * Clock.MILLISECOND, renewEvery / 4);
        }
    }

    final long token;
    final Terms terms;
    /** The reason of the end. Code of the program must learn it by a Notice, or it would block the keeper. */
    final CompletableFuture<String> ended = new CompletableFuture<>();
    /** A future that completes when the holder is asked to yield. The same rule holds for it. */
    final CompletableFuture<Void> yielded = new CompletableFuture<>();
    final Report report = new Report();
    /** The time of the next renewal. The monitor of the keeper guards it. */
    long due;
    /** The error of the last renewal, or null. */
    volatile Exception failure;
    /** A shard has no registration of its own, because that of its worker covers it. */
    volatile Guard.Registration registration = Guard.Registration.NONE;
    private volatile boolean isReleased;
    private volatile boolean isEndedByClose;
    /** Guards changes of the deadline. Nothing allocates under it, so the {@link Watchdog} may take it. */
    private final Object deadlineLock = new Object();
    private long deadline;
    private volatile long granted;
    private volatile boolean hasRunOut;
    /** The time after which renewals are refused, once the holder is asked to yield. */
    private long yieldAt = Long.MAX_VALUE;

    Hold(long token, Terms terms, long sent, long duration) {
        this.token = token;
        this.terms = terms;
        deadline = sent + safeDuration(duration);
        granted = duration;
        due = sent + interval(Math.random());
        report.due = due;
    }

    /** Returns the time from one renewal to the next. A random number of 0.5 gives the mean. */
    long interval(double random) {
        return RenewalPolicy.renewalDelay(terms.renewEvery, granted, terms.jitter, random);
    }

    /** Returns the part of a duration that a holder may count on, although clocks run at different rates. */
    static long safeDuration(long duration) {
        return duration - duration / 500 - Clock.MILLISECOND;
    }

    /** Returns the time until the holder must stop unless it renews. Once that is zero, no renewal changes it. */
    long timeLeft(long at) {
        synchronized (deadlineLock) {
            long left = deadline - terms.stopBefore - at;
            if (left <= 0) {
                hasRunOut = true;
            }
            return hasRunOut ? 0 : left;
        }
    }

    /** Returns whether the hold has ended, or has run out and will end at its next check. */
    boolean isOver() {
        return hasRunOut || ended.isDone();
    }

    /** Returns the time for which the holder may go on, and ends the hold if there is none. */
    synchronized long remaining(long at) {
        long left = timeLeft(at);
        if (left == 0) {
            if (!ended.isDone()) {
                // A reading from before the watchdog's would hide how long this thread was stuck.
                report.noticed = at < deadline - terms.stopBefore ? Clock.now() : at;
            }
            ended.complete(NOT_RENEWED);
        }
        return ended.isDone() ? 0 : left;
    }

    synchronized void renewed(long at, long sent, long duration) {
        if (remaining(at) > 0) {
            synchronized (deadlineLock) {
                if (hasRunOut) {
                    return;
                }
                deadline = Math.max(deadline, sent + safeDuration(duration));
            }
            granted = duration;
            failure = null;
            report.due = sent + terms.renewEvery;
            report.lastReason = null;
        }
    }

    /** Ends the hold, and tells whether it lasted until now. */
    boolean release() {
        isReleased = true;
        return remaining(Clock.now()) > 0 && ended.complete(RELEASED);
    }

    /** Ends the hold because its client is closing, and returns whether it lasted until now. */
    boolean endForClose() {
        isEndedByClose = true;
        return remaining(Clock.now()) > 0 && ended.complete(RELEASED);
    }

    /** Returns whether a release was requested, before or after a loss. */
    boolean isReleased() {
        return isReleased;
    }

    /** Returns whether the hold has ended, and this process did not end it on purpose. */
    boolean isLost() {
        String reason = remaining(Clock.now()) > 0 ? null : ended.getNow(null);
        boolean isOwnRelease = RELEASED.equals(reason) && (isReleased || isEndedByClose);
        return reason != null && !isOwnRelease && !WORK_FAILED.equals(reason) && !KEPT.equals(reason);
    }

    /** Returns whether the client was closed, and the release is still to be sent. */
    boolean awaitsRelease() {
        return isEndedByClose && !isReleased && RELEASED.equals(ended.getNow(null));
    }

    synchronized long deadline() {
        return deadline;
    }

    /** Returns the time until another client may get the lease, which is zero if the cluster has ended the hold. */
    long untilSuccessor(long at) {
        String reason = ended.getNow(NOT_RENEWED);
        boolean lasts = NOT_RENEWED.equals(reason) || isKeptUntilRelease(reason) || !isLost();
        return lasts ? Math.max(deadline() - at, 0) : 0;
    }

    /** Tells whether the cluster keeps the lease until its release or its deadline after this loss. */
    private static boolean isKeptUntilRelease(String reason) {
        return PREEMPTED.equals(reason) || REVOKED.equals(reason);
    }

    /** Ends the hold for a reason of the cluster. */
    void rejected(String reason) {
        ended.complete(reason);
        // The guard must still end a hold whose process dies while its work stops.
        if (!isKeptUntilRelease(reason)) {
            registration.drop();
        }
    }

    /** Reads from the lease of a grant, or from the result of a renewal, whether the hold yields. */
    void askToYield(Json answer, long sent) {
        if (answer.has("yieldIn")) {
            report.wasAsked = true;
            askToYield(sent + answer.duration("yieldIn").toNanos());
        }
    }

    synchronized void askToYield(long at) {
        yieldAt = Math.min(yieldAt, at);
        yielded.complete(null);
    }

    synchronized Optional<Duration> yieldIn(long at) {
        return yielded.isDone() ? Optional.of(Duration.ofNanos(Math.max(yieldAt - at, 0))) : Optional.empty();
    }

    void apply(Json result, long sent) {
        if (result.has("lost")) {
            rejected(result.get("lost").text("reason"));
        } else {
            renewed(Clock.now(), sent, result.get("renewed").duration("duration").toNanos());
            askToYield(result.get("renewed"), sent);
        }
    }
}
