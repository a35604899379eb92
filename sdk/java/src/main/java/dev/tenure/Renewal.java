package dev.tenure;

import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.Deque;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;

/** A hedged request for a batch of holds, which the keeper drives. See docs/contributing/sdk-rules.md. */
final class Renewal {
    /** A series of attempts, of which each replaces one that has failed. */
    static final class Lane {
        private Attempt attempt;
        /** The only reachable endpoint if the lane is a single attempt there, or null. */
        private Endpoint fallback;
        private long sent;
        /** The time of the next attempt, or UNANSWERED. */
        private long due = Long.MIN_VALUE;
    }

    private static final long NEVER = Long.MAX_VALUE;

    private final Keeper keeper;
    private final Transport transport;
    private final List<Hold> holds;
    private final Call call;
    /** The times at which further lanes begin. */
    private final Deque<Long> hedges;
    private final long interval;
    /** The longest time between the sending of an attempt that fails at once and that of the next. */
    private final long pause;
    private final List<Lane> lanes = new ArrayList<>(List.of(new Lane()));
    /** The endpoints whose last attempt could not connect. */
    private final Set<Endpoint> unreachable = new HashSet<>();
    private boolean ended;

    Renewal(Keeper keeper, Transport transport, List<Hold> holds, long at) {
        this.keeper = keeper;
        this.transport = transport;
        this.holds = holds;
        call = Call.renew(transport, holds.stream().map(hold -> Map.of("token", hold.token)).toList(), () -> {});
        interval = holds.stream().mapToLong(hold -> hold.terms.renewEvery()).min().orElseThrow();
        long left = holds.stream().mapToLong(hold -> hold.remaining(at)).min().orElseThrow();
        boolean isDense = transport.hedgesDensely();
        hedges = new ArrayDeque<>(Pace.hedgeDelays(interval, left, isDense).stream().map(delay -> at + delay).toList());
        pause = Math.min(interval / 10, Pace.maxBackoff(left));
        call.left = left;
    }

    /** Sends the attempts that are due, and tells whether the renewal goes on. */
    synchronized boolean advance(long at) {
        if (ended) {
            return false;
        }
        long left = holds.stream().mapToLong(hold -> hold.remaining(at)).max().orElseThrow();
        if (left == 0) {
            // A release may come at any time, so only an attempt that has had its time counts as a failure.
            unanswered().stream().filter(lane -> at - lane.sent >= pause).forEach(lane -> lane.attempt.avoidReplica());
            end();
            return false;
        }
        if (at >= hedgeDue()) {
            noteFailure(TenureException.unknown(lanes.get(0).attempt.endpoint.url + ": " + Attempt.SILENT));
            hedges.remove();
            // Further lanes would only multiply the retries of attempts that fail at once.
            if (lanes.size() <= Pace.USUAL_HEDGES || unanswered().size() == lanes.size()) {
                lanes.add(new Lane());
            }
        }
        for (Lane lane : lanes) {
            if (at >= lane.due) {
                send(lane, at, Math.max(left, Clock.MILLISECOND));
            }
        }
        return true;
    }

    /** Returns the time of the next attempt. */
    synchronized long due() {
        return lanes.stream().mapToLong(lane -> lane.due).reduce(hedgeDue(), Math::min);
    }

    private List<Lane> unanswered() {
        return lanes.stream().filter(lane -> lane.due == Hold.UNANSWERED).toList();
    }

    /** Returns the time of the next hedge. Attempts that fail at once are not silent, and so put it off. */
    private long hedgeDue() {
        long silent = unanswered().stream().mapToLong(lane -> lane.sent + pause).min().orElse(NEVER);
        return hedges.isEmpty() ? NEVER : Math.max(hedges.peek(), silent);
    }

    private void noteFailure(Exception failure) {
        if (failure instanceof TenureException error && !error.reason().isEmpty()) {
            holds.forEach(hold -> hold.report.lastReason = error.reason());
        }
        holds.forEach(hold -> hold.failure = failure);
    }

    private void send(Lane lane, long at, long timeout) {
        Endpoint endpoint = lane.fallback == null ? choose(lane) : lane.fallback;
        // The connection and the address of a silent attempt may be to blame.
        for (Lane other : unanswered()) {
            if (other.attempt.endpoint == endpoint) {
                other.attempt.avoidAddress();
                transport.pool.drop(endpoint);
            }
        }
        var attempt = new Attempt(call, endpoint, Attempt.Role.RENEWAL);
        boolean leads = endpoint != transport.current();
        lane.attempt = attempt;
        lane.sent = at;
        lane.due = Hold.UNANSWERED;
        Threads.startRenewal(() -> {
            try {
                await(lane, attempt, timeout, leads, at);
            } catch (RuntimeException | Error failure) {
                // The pause keeps an error that recurs from causing a busy loop.
                Waits.pause(Waits.AFTER_ERROR);
                keeper.restart();
            }
        });
    }

    private void await(Lane lane, Attempt attempt, long timeout, boolean leads, long sent) {
        List<Json> results;
        try (attempt) {
            results = attempt.next(timeout).list("results");
            // The pool keeps the connection only if the client has moved to its endpoint.
            if (!win(lane, leads)) {
                return;
            }
        } catch (RuntimeException | InterruptedException failure) {
            keeper.wakeBy(failed(lane, failure));
            return;
        }
        keeper.renewed(holds, results, sent);
        transport.standby.renewed(attempt.endpoint, attempt.announcement);
    }

    /** Returns the first of the endpoints that the fewest other lanes have. */
    private Endpoint choose(Lane lane) {
        List<Endpoint> endpoints = transport.endpoints();
        Endpoint reserved = lanes.get(0).attempt == null ? transport.pool.reserved() : null;
        if (reserved != null && endpoints.contains(reserved)) {
            return reserved;
        }
        List<Endpoint> taken = lanes.stream()
                .filter(other -> other != lane && other.attempt != null).map(other -> other.attempt.endpoint).toList();
        return Collections.min(endpoints, Comparator.comparingInt(each -> Collections.frequency(taken, each)));
    }

    /** Tells whether the answer to this lane is the first, and then ends the others. */
    private synchronized boolean win(Lane lane, boolean leads) {
        if (ended) {
            return false;
        }
        transport.latency.wasRenewalSlow = Pace.isRenewalSlow(Clock.now() - lane.sent, interval);
        if (leads) {
            transport.follow(lane.attempt.endpoint);
        }
        end();
        return true;
    }

    /** Notes a failure, and returns the time of the attempt that follows from it. */
    private synchronized long failed(Lane lane, Exception failure) {
        if (!ended) {
            if (failure instanceof TenureException rejection) {
                transport.replacesToken(rejection);
            }
            noteFailure(failure);
            // Clients that have lost the same replica come back at different times.
            lane.due = lane.sent + (lane.attempt.blamesStandby() ? 0 : (long) (pause * (1 + Math.random()) / 2));
            if (lane.fallback != null) {
                lanes.remove(lane);
            }
            if (lane.attempt.mayBeSent()) {
                unreachable.remove(lane.attempt.endpoint);
            } else {
                unreachable.add(lane.attempt.endpoint);
                return Math.min(lane.due, fallBack(Clock.now()));
            }
        }
        return lane.due;
    }

    /** Adds a lane for the only reachable endpoint, if that has been silent for long enough. Returns its time. */
    private long fallBack(long at) {
        List<Endpoint> reachable = transport.endpoints().stream().filter(each -> !unreachable.contains(each)).toList();
        List<Long> silences = unanswered().stream()
                .filter(lane -> reachable.contains(lane.attempt.endpoint)).map(lane -> at - lane.sent).toList();
        if (reachable.size() != 1 || silences.isEmpty() || lanes.stream().anyMatch(lane -> lane.attempt == null)) {
            return NEVER;
        }
        long left = holds.stream().mapToLong(hold -> hold.remaining(at)).max().orElseThrow();
        if (!Pace.isFallbackDue(silences.size(), Collections.min(silences), left, transport.latency.wasRenewalSlow)) {
            return NEVER;
        }
        var lane = new Lane();
        lane.fallback = reachable.get(0);
        lane.due = at;
        lanes.add(lane);
        return at;
    }

    synchronized void end() {
        ended = true;
        call.close();
        lanes.stream().filter(lane -> lane.attempt != null).forEach(lane -> lane.attempt.close());
    }
}
