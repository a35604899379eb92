package dev.tenure;

import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/** The deadline of one grant. Its end is final. */
final class Hold {
    /** The due time of a hold whose renewal is on its way. */
    static final long UNANSWERED = Long.MAX_VALUE;

    record Terms(long stopBefore, long renewEvery) {
        /** Returns the terms for a duration. A stopBefore of null means the default. */
        static Terms of(long duration, Duration stopBefore) {
            long stop = stopBefore == null ? Math.min(duration / 20, 250 * Clock.MILLISECOND) : stopBefore.toNanos();
            return new Terms(stop, Math.min(duration / 3, (safeDuration(duration) - stop) / 2));
        }

        /** Returns the time that one replica has for a claim, so that three can be asked within the 2 s of a grant. */
        long claimTimeout() {
            return Math.min(renewEvery / 2, 600 * Clock.MILLISECOND);
        }

        /**
         * Tells whether a holder may act on a grant from the queue before it claims it, which it must within 2 s. The
         * clock may have been slewed during the wait, and stopBefore allows for the slew of one duration at most.
         */
        boolean mayActBeforeClaim(long duration, long validFor, long elapsed) {
            long left = safeDuration(validFor) - elapsed;
            long whole = Math.min(duration, 2 * Clock.SECOND);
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
    /** The time of the next renewal. The monitor of the keeper guards it. */
    long due;
    /** The error of the last renewal, or null. */
    volatile Exception failure;
    private long deadline;
    /** The time after which renewals are refused, once the holder is asked to yield. */
    private long yieldAt = Long.MAX_VALUE;

    Hold(long token, Terms terms, long sent, long duration) {
        this.token = token;
        this.terms = terms;
        deadline = sent + safeDuration(duration);
        due = sent + terms.renewEvery;
    }

    /** Returns the part of a duration that a holder may count on, although clocks run at different rates. */
    static long safeDuration(long duration) {
        return duration - duration / 500 - Clock.MILLISECOND;
    }

    /** Returns the time for which the holder may go on, and ends the hold if there is none. */
    synchronized long remaining(long at) {
        long left = deadline - terms.stopBefore - at;
        if (left <= 0) {
            ended.complete("NOT_RENEWED");
        }
        return ended.isDone() ? 0 : left;
    }

    synchronized void renewed(long at, long sent, long duration) {
        if (remaining(at) > 0) {
            deadline = Math.max(deadline, sent + safeDuration(duration));
            failure = null;
        }
    }

    /** Ends the hold, and tells whether it lasted until now. */
    boolean release() {
        return remaining(Clock.now()) > 0 && ended.complete("RELEASED");
    }

    /** Reads from the lease of a grant, or from the result of a renewal, whether the hold yields. */
    void askToYield(Json answer, long sent) {
        if (answer.has("yieldIn")) {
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
            ended.complete(result.get("lost").text("reason"));
        } else {
            renewed(Clock.now(), sent, result.get("renewed").duration("duration").toNanos());
            askToYield(result.get("renewed"), sent);
        }
    }
}
