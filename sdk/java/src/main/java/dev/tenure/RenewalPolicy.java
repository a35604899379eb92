package dev.tenure;

import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.List;

/**
 * Decides when a renewal is sent, hedged, retried and given up, and where each attempt goes. Nothing here reads a
 * clock, draws a random number or does I/O. Times count from any fixed moment, and random is from 0 to 1. All SDKs
 * make the same decisions, which sdk-tests/renewals.json records. See docs/contributing/sdk-rules.md.
 */
final class RenewalPolicy {
    private static final long NEVER = Long.MAX_VALUE;
    /** The shortest silence after which a renewal is hedged. */
    private static final long MIN_HEDGE_DELAY = 20 * Clock.MILLISECOND;
    /** The number of hedges of a client that can reach only one endpoint. */
    private static final int SEARCH_HEDGES = 10;
    private static final long MIN_SEARCH_STEP = 100 * Clock.MILLISECOND;
    /** The slowest response after which a silence is taken for a dead replica, and not for a busy cluster. */
    private static final long QUICK_RESPONSE = Clock.SECOND;
    /** The time for which a client believes a report of overload. */
    private static final long OVERLOAD_TIME = 30 * Clock.SECOND;
    /** The multiple of its last response time for which an overloaded cluster must be silent before a hedge. */
    private static final int OVERLOAD_PATIENCE = 4;
    private static final long MIN_BACKOFF = 10 * Clock.MILLISECOND;
    private static final long MAX_BACKOFF = 500 * Clock.MILLISECOND;
    private static final long MAX_REJOIN_DELAY = 10 * Clock.SECOND;

    private RenewalPolicy() {}

    /** Returns the time from sending a successful renewal to sending the next one. */
    static long renewalDelay(long interval, long granted, double jitter, double random) {
        return (long) (Math.min(interval, granted / 3) * Math.max(1 + jitter * (2 * random - 1), 0));
    }

    /** Returns the time of the next renewal after a report of overload: halfway to the end, or three intervals on. */
    static long postponed(long due, long sent, long end) {
        return Math.max(due, sent + Math.min((end - sent) / 2, 3 * (due - sent)));
    }

    /** Returns the pause before a heartbeat asks for its lost lease again, after so many calls that have failed. */
    static long rejoinDelay(long duration, long failures, double random) {
        return (long) (Math.min(duration / 4, MAX_REJOIN_DELAY) / (4 >> Math.min(failures, 2)) * random);
    }

    /** What the last renewal has shown. With a light load, a client may open connections that it might not need. */
    record Load(boolean isLight, long overloadedUntil, long responseTime) {
        static final Load INITIAL = new Load(true, Long.MIN_VALUE, 0);

        /** Judges a response that has arrived now, for an attempt that was sent then. */
        static Load ofResponse(long now, long sent, Schedule schedule, boolean isOverloaded) {
            long quick = schedule.interval == 0 ? QUICK_RESPONSE : Math.min(schedule.interval, QUICK_RESPONSE);
            long until = isOverloaded ? now + OVERLOAD_TIME : Long.MIN_VALUE;
            return new Load(!isOverloaded && now - sent <= quick, until, now - sent);
        }
    }

    /** The times of a renewal that should succeed within the time left. A claim has an interval of zero. */
    record Schedule(long begun, long left, long interval, Load load) {
        long patience() {
            long inOverload = Math.max(left - left / 4, OVERLOAD_PATIENCE * load.responseTime);
            return Math.max(begun < load.overloadedUntil ? inOverload : left / 2, MIN_HEDGE_DELAY);
        }

        long step() {
            return patience() / SEARCH_HEDGES;
        }

        /**
         * Returns the time at which an attempt begins beside so many open ones. The third waits for one and a half
         * intervals, so that slow responses at most double what a client sends.
         */
        long attemptDue(int open) {
            if (open > 2) {
                return NEVER;
            }
            return begun + (open < 2 ? open * patience() : Math.max(patience(), interval) * 3 / 2);
        }

        /** Returns the time of another attempt at the only reachable endpoint, given the sending of the newest. */
        long searchDue(int open, long newest) {
            return open > SEARCH_HEDGES ? NEVER : newest + Math.max(step(), MIN_SEARCH_STEP);
        }
    }

    /** An attempt to send now, or a wait until the time if the endpoint is null. A failure ends the wait. */
    record Step<E>(E endpoint, long time) {}

    /** The attempts of a renewal, at endpoints of the type E. An attempt is named by its index among the open ones. */
    static final class Race<E> {
        /** The open attempts, the oldest first. */
        private final List<Step<E>> open = new ArrayList<>();
        /** The endpoints whose last attempt could not connect. */
        private final List<E> unreachable = new ArrayList<>();
        private int failures;
        /** The end of the backoff after a failure. */
        private long resumeAt = Long.MIN_VALUE;

        /** Returns the next step, or null to give up at the end. The preferred endpoint comes first. */
        Step<E> step(long now, Schedule schedule, long end, List<E> endpoints) {
            if (now >= end) {
                return null;
            }
            // Attempts that fail at once are not silent, and hedges would only multiply them.
            long earliest = open.isEmpty() ? resumeAt
                    : Math.max(resumeAt, Math.max(schedule.attemptDue(1), open.get(0).time + schedule.step()));
            Step<E> next = now < earliest ? new Step<>(null, earliest) : nextAttempt(now, schedule, endpoints);
            if (next.time > now) {
                return new Step<>(null, Math.min(next.time, end));
            }
            open.add(next);
            return next;
        }

        private long openAt(E endpoint) {
            return open.stream().filter(attempt -> attempt.endpoint.equals(endpoint)).count();
        }

        /** Returns the earlier of two attempts: at an endpoint that is silent, and at one that has no attempt. */
        private Step<E> nextAttempt(long now, Schedule schedule, List<E> all) {
            List<E> reachable = unreachable.containsAll(all) ? all
                    : all.stream().filter(each -> !unreachable.contains(each)).toList();
            List<Step<E>> silent = open.stream().filter(attempt -> reachable.contains(attempt.endpoint)).toList();
            E leastUsed = Collections.min(reachable, Comparator.comparingLong(this::openAt));
            long due = openAt(leastUsed) == 0 ? NEVER : schedule.attemptDue(silent.size());
            if (!silent.isEmpty() && schedule.load.isLight && reachable.size() == 1) {
                due = schedule.searchDue(silent.size(), silent.get(silent.size() - 1).time);
            }
            List<E> free = all.stream().filter(each -> openAt(each) == 0).toList();
            long freeDue = free.isEmpty() ? NEVER : Math.max(schedule.attemptDue(all.size() - free.size()), now);
            return freeDue < due ? new Step<>(free.get(0), freeDue) : new Step<>(leastUsed, Math.max(due, now));
        }

        /** Ends an attempt, and begins the backoff. A short lease gets as many attempts as a long one. */
        void failed(long now, Schedule schedule, int attempt, boolean hasConnected, long retryAfter, double random) {
            E endpoint = open.remove(attempt).endpoint;
            unreachable.remove(endpoint);
            if (!hasConnected) {
                unreachable.add(endpoint);
            }
            long longest = Math.min(Math.max(schedule.left / 10, MIN_BACKOFF), MAX_BACKOFF);
            long backoff = Math.min(Math.max(MIN_BACKOFF << Math.min(failures++, 6), retryAfter), longest);
            resumeAt = now + (long) (backoff * (1 + random) / 2);
        }
    }
}
