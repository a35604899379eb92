package dev.tenure;

import dev.tenure.RenewalPolicy.Load;
import dev.tenure.RenewalPolicy.Race;
import dev.tenure.RenewalPolicy.Schedule;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import java.util.function.LongUnaryOperator;

/** Sends a renewal or a claim as the {@link RenewalPolicy} decides. Each attempt has a thread. */
final class Renewal {
    /** The results of the attempt that was sent at this time, or else a failure or a long silence. */
    record News(List<Json> results, long sent, boolean isOverloaded, TenureException failure) {}

    /** The time for which a grant from the queue lasts without a renewal. */
    static final long CLAIM_TIME = 2 * Clock.SECOND;

    /** The time of the next step. Only the thread that advances the renewal uses it. */
    long due;
    /** The action that follows an error, which may have left the renewal in any state. */
    Runnable onError = () -> end(false);
    private final Transport transport;
    private final Call call;
    private final Schedule schedule;
    /** The time for which a response is of use, at a given time. */
    private final LongUnaryOperator left;
    private final Consumer<News> listener;
    private final Race<Endpoint> race = new Race<>();
    private final List<Attempt> open = new ArrayList<>();
    private boolean wasSilent;
    private volatile boolean isWon;

    Renewal(Transport transport, List<Long> tokens, Schedule times, LongUnaryOperator left, Consumer<News> listener) {
        this.transport = transport;
        schedule = times;
        this.left = left;
        this.listener = listener;
        call = Call.renew(transport, tokens.stream().map(token -> Map.of("token", token)).toList(), () -> {});
        call.left = schedule.left();
    }

    /** Sends the first renewal of grants, and waits for its results. The check throws if they are no longer wanted. */
    static News claim(Acquire request, List<Long> tokens, long deadline, Runnable check) throws InterruptedException {
        Transport transport = request.client().transport;
        var queue = new LinkedBlockingQueue<News>();
        var schedule = new Schedule(Clock.now(), Math.min(CLAIM_TIME, request.duration().toNanos()), 0, transport.load);
        var renewal = new Renewal(transport, tokens, schedule, at -> deadline - at, queue::add);
        var last = TenureException.unknown("no replica has confirmed the grant in time: use a longer duration");
        int newTokens = 0;
        try {
            for (check.run(); renewal.advance(Clock.now()) || renewal.isWon && Clock.now() < deadline; check.run()) {
                News news = queue.poll(Math.min(renewal.due - Clock.now(), Keeper.MAX_SLEEP), TimeUnit.NANOSECONDS);
                if (news != null && news.failure == null) {
                    return news;
                }
                last = news == null ? last : news.failure;
                if (news != null && !(transport.replacesToken(last) && newTokens++ == 0) && !last.isTemporary()
                        && !renewal.mayStillWin()) {
                    throw last;
                }
            }
            throw last.conclude(true);
        } finally {
            renewal.end(false);
        }
    }

    private synchronized boolean mayStillWin() {
        return isWon || !open.isEmpty();
    }

    /** Sends the attempts that are due, and tells whether the renewal goes on. */
    synchronized boolean advance(long at) {
        while (!call.isClosed()) {
            // A release may come at any time, so only an attempt that has had its time counts as silent.
            List<Attempt> silent = open.stream().filter(attempt -> at - attempt.begun >= schedule.step()).toList();
            if (!wasSilent && !silent.isEmpty() && at - schedule.begun() >= schedule.left() / 2) {
                wasSilent = true;
                var silence = TenureException.unknown(silent.get(0).endpoint.url + ": " + Attempt.SILENT);
                listener.accept(new News(null, 0, false, silence));
            }
            long time = left.applyAsLong(at);
            // The first attempt goes where the reserved connection leads.
            var step = race.step(at, schedule, at + time, transport.endpoints(due == 0));
            if (step == null) {
                silent.forEach(Attempt::avoidReplica);
                end(true);
                break;
            }
            due = step.time();
            if (step.endpoint() == null) {
                return true;
            }
            send(step.endpoint(), Math.max(time, Clock.MILLISECOND));
        }
        return false;
    }

    private void send(Endpoint endpoint, long timeout) {
        // The connections and the address of a silent attempt may be to blame.
        open.stream().filter(silent -> silent.endpoint == endpoint).forEach(silent -> {
            silent.avoidAddress();
            transport.pool.drop(endpoint);
        });
        var attempt = new Attempt(call, endpoint, Attempt.Role.RENEWAL);
        boolean leads = endpoint != transport.current();
        open.add(attempt);
        // A parked connection must not occupy a thread of the reserve.
        attempt.mayPark = Threads.start(Threads.RENEWALS, () -> {
            try {
                await(attempt, timeout, leads);
            } catch (InterruptedException | RuntimeException | Error failure) {
                // The pause keeps an error that recurs from causing a busy loop.
                Waits.pause(Waits.AFTER_ERROR);
                onError.run();
            }
        });
    }

    private void await(Attempt attempt, long timeout, boolean leads) throws InterruptedException {
        Json answer;
        try (attempt) {
            answer = attempt.next(timeout);
            // The pool keeps the connection only if the client has moved to its endpoint.
            if (!win(attempt, answer, leads)) {
                return;
            }
        } catch (TenureException failure) {
            if (failed(attempt, failure)) {
                listener.accept(new News(null, 0, false, failure));
            }
            return;
        }
        listener.accept(new News(answer.list("results"), attempt.begun, isOverloaded(answer), null));
        transport.standby.renewed(attempt.endpoint, attempt.announcement);
    }

    private static boolean isOverloaded(Json answer) {
        return answer.text("overloaded").equals("true");
    }

    /** Tells whether this response is the first, and then parks the other attempts. */
    private synchronized boolean win(Attempt attempt, Json answer, boolean leads) {
        if (call.isClosed()) {
            return false;
        }
        transport.load = Load.ofResponse(Clock.now(), attempt.begun, schedule, isOverloaded(answer));
        if (leads) {
            transport.follow(attempt.endpoint);
        }
        open.remove(attempt);
        end(true);
        return isWon = true;
    }

    /** Notes a failure, and tells whether the renewal goes on. */
    private synchronized boolean failed(Attempt attempt, TenureException failure) {
        if (!call.isClosed()) {
            long retryAfter = failure.retryAfter().toNanos();
            race.failed(Clock.now(), schedule, open.indexOf(attempt), attempt.isSent, retryAfter, Math.random());
            open.remove(attempt);
        }
        return !call.isClosed();
    }

    /** Parks or closes the connections of the open attempts. */
    synchronized void end(boolean parks) {
        call.close();
        open.forEach(attempt -> attempt.end(parks));
    }
}
