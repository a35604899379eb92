package dev.tenure;

import java.util.List;
import java.util.stream.LongStream;

/** The timeouts of the attempts of one call. See docs/contributing/sdk-rules.md. Nothing here reads a clock. */
final class Pace {
    /** The number of failed attempts after which a shed stream has tried every replica. */
    private static final int MAX_MISSES = 8;
    /** What a client has recently seen of response times. */
    static final class Latency {
        private volatile long shortUntil = Long.MIN_VALUE;
        volatile int silences;
        private long lastSilence = Long.MIN_VALUE;

        /** Counts a silent attempt. Those that overlap count once, because one frozen replica explains them all. */
        synchronized void noteSilence(long sent, long at) {
            if (sent >= lastSilence) {
                silences++;
                lastSilence = at;
            }
        }
    }

    /** The delays that follow from the time that a lease has left stay within these bounds. */
    private static final long MIN_URGENT_DELAY = 10 * Clock.MILLISECOND;
    private static final long MAX_URGENT_DELAY = 250 * Clock.MILLISECOND;
    /** The attempt timeout doubles after this many silent attempts in a row. */
    static final int SILENCES_UNTIL_SLOW = 3;
    /** Behind one address, a stream that had opened within this time reconnects with short attempts first. */
    private static final long FAST_OPEN = 500 * Clock.MILLISECOND;
    private static final int SHORT_ATTEMPTS = 6;
    static final long SHORT_TIMEOUT = Clock.SECOND;
    /** New streams begin with short attempts too, for this long after such a break or until a slow response. */
    private static final long SHORT_PERIOD = 30 * Clock.SECOND;

    /** The attempt timeout of the client. */
    final long usual;
    boolean isShort;
    /** True if a replica without a quorum has ended the stream, which is then retried beyond its timeout. */
    boolean wasShed;
    private final Latency latency;
    private int misses;
    private long sent;
    private long timeout;
    private int shortAttempts;
    private boolean openedFast;
    private boolean hasWorked;

    Pace(Latency latency, long requestTimeout) {
        this.latency = latency;
        usual = Math.min(requestTimeout / 3, Transport.ATTEMPT_TIMEOUT);
    }

    /** Returns the longest wait for the name server, if a renewal began with this much time left. */
    static long lookupWait(long left) {
        return Math.min(Math.max(left / 10, MIN_URGENT_DELAY), MAX_URGENT_DELAY);
    }

    /** Returns the time after which the next address of a name is tried beside one that does not respond. */
    static long nextAddressDelay(long left) {
        return Math.min(Math.max(left / 4, MIN_URGENT_DELAY), MAX_URGENT_DELAY);
    }

    /** Returns the times of the hedges of an attempt to release, counted from that attempt. */
    static List<Long> releaseHedges(long timeout, boolean isDense) {
        return LongStream.iterate(SHORT_TIMEOUT, delay -> isDense && delay < timeout, delay -> delay + SHORT_TIMEOUT)
                .limit(SHORT_ATTEMPTS).boxed().toList();
    }

    /** Returns the timeout of the next attempt. Each round through the replicas allows more time than the first. */
    long begin(long at, long deadline, long first, long round) {
        long allowed = Math.min(Math.min(first, Transport.ATTEMPT_TIMEOUT) * round, Transport.ATTEMPT_TIMEOUT);
        isShort = shortAttempts > 0;
        if (isShort) {
            shortAttempts--;
            allowed = Math.min(allowed, SHORT_TIMEOUT);
        } else if (first >= usual && latency.silences >= SILENCES_UNTIL_SLOW) {
            allowed = Math.max(allowed, 2 * usual);
        }
        // A stream must outlast the change to slow responses, so its last attempt is not cut short.
        timeout = Math.min(allowed, Math.max(deadline - at, hasWorked ? 2 * usual : 0));
        sent = at;
        return timeout;
    }

    /** Prepares a read of a stream, which may be its first. */
    void openStream(long at) {
        if (!hasWorked && at < latency.shortUntil) {
            shortAttempts = SHORT_ATTEMPTS;
        }
    }

    /** Notes the first message of an attempt, or an error from a replica. */
    void answered(long at) {
        openedFast = at - sent <= FAST_OPEN;
        if (at - sent > SHORT_TIMEOUT) {
            latency.shortUntil = Long.MIN_VALUE;
        }
        if (at - sent < usual) {
            latency.silences = 0;
        }
    }

    /** Notes the end of an attempt, and tells whether the call gets its whole timeout again. */
    boolean failed(long at, TenureException failure, boolean heard, boolean hasOneAddress) {
        // Timers run on another clock, so most of a timeout counts as all of it.
        boolean isSilent = at - sent >= timeout * 9 / 10;
        misses = failure.reason().isEmpty() ? misses + 1 : 0;
        wasShed &= hasOneAddress || misses < MAX_MISSES;
        if (heard) {
            hasWorked = true;
            wasShed = failure.reason().equals("NO_RAFT_LEADER");
            shortAttempts = hasOneAddress && openedFast ? SHORT_ATTEMPTS : 0;
            if (shortAttempts > 0) {
                latency.shortUntil = at + SHORT_PERIOD;
            }
        } else if (!failure.reason().isEmpty()) {
            answered(at);
        } else if (isShort) {
            return isSilent && hasWorked;
        } else if (isSilent && failure.kind() == TenureException.Kind.OUTCOME_UNKNOWN && timeout >= usual) {
            latency.noteSilence(sent, at);
        }
        return heard;
    }
}
