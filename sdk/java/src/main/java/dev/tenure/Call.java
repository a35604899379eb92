package dev.tenure;

import dev.tenure.TenureException.Kind;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import java.util.function.Supplier;

/** A request with the rules for its retries. One thread reads its messages, and any thread may close it. */
final class Call implements AutoCloseable {
    /** The time within which streams are opened again. All streams of a replica break at once. */
    private static final long STREAM_SPREAD = 250 * Clock.MILLISECOND;

    final Transport transport;
    /** The source of the path of each attempt. */
    final Supplier<String> path;
    /** The body of a POST, or null. The next attempt sends its changes. */
    final Object body;
    /** A test that throws if a message counts as a failed attempt. */
    Consumer<Json> check = message -> {};
    /** The time for which the call is repeated without an answer. */
    long timeout;
    /** The time for one replica in the first round. */
    long attemptTimeout;
    /** The time that a renewal had left when it was first sent. */
    long left = Long.MAX_VALUE;
    /** The longest time between two messages. Only streams have one. */
    long maxSilence;
    /** The time before which a call that has had an answer is not given up. */
    long retryUntil;
    /** The time after which the call is not repeated, however often it has had an answer. */
    long endsBy = Long.MAX_VALUE;
    /** The action that follows each failed attempt. */
    Runnable onFailure = () -> {};
    /** The listener of a request that waits for a lease, or null. */
    WaitListener listener;
    /** The receiver of the result of {@link #only}. */
    Consumer<Json> onResponse = response -> {};
    /** A flag that allows the connection which is reserved for renewals. */
    boolean mayTakeReserved;
    /** A flag that allows hedges behind one address. */
    boolean isRelease;
    /** The value of the Tenure-Report header, unless it is empty. */
    String report = "";
    /** A flag that is set once an attempt without a result may have taken effect. */
    boolean inDoubt;
    /** The time before the newest attempt was sent. */
    long attemptSent;

    private final Pace pace;
    private volatile Attempt attempt;
    private final CountDownLatch closing = new CountDownLatch(1);

    Call(Transport transport, Supplier<String> path, Object body) {
        this.transport = transport;
        this.path = path;
        this.body = body;
        timeout = transport.timeout;
        attemptTimeout = timeout / 3;
        pace = new Pace(transport.latency, timeout);
    }

    /** Prepares a renewal, whose results are one for each item. */
    static Call renew(Transport transport, List<?> items, Runnable beforeAttempt) {
        var call = new Call(transport, () -> {
            beforeAttempt.run();
            return "/v1/renew";
        }, Map.of("items", items));
        call.mayTakeReserved = true;
        call.check = answer -> {
            List<Json> results = answer.list("results");
            if (results.size() != items.size() || !results.stream().allMatch(r -> r.has("renewed") || r.has("lost"))) {
                throw TenureException.unknown("the response does not have one result for each renewal");
            }
            if (results.get(0).get("renewed").has("dataError")) {
                throw TenureException.ofData(results.get(0).get("renewed").get("dataError"));
            }
        };
        return call;
    }

    /** Returns the first message, and ends the call. */
    Json only() throws InterruptedException {
        try (this) {
            Json response = next();
            onResponse.accept(response);
            return response;
        }
    }

    /**
     * Returns the next message, and repeats the request until it is refused or has had no answer for the timeout.
     * It gives up at once if the settings have never worked, and every address has shown that they are wrong.
     */
    Json next() throws InterruptedException {
        long deadline = Clock.now() + timeout;
        var outage = new Outage();
        boolean hasReplacedToken = false;
        if (maxSilence > 0) {
            pace.openStream(Clock.now());
        }
        for (int failures = 0; ; failures++) {
            checkOpen();
            boolean heard = attempt != null;
            try {
                return heard ? attempt.next(maxSilence) : begin(failures, deadline);
            } catch (InterruptedException interrupted) {
                // A caller whose deadlines are shorter than an attempt must get away from a frozen replica, too.
                if (!heard) {
                    attempt.avoidReplica();
                }
                endAttempt(true);
                throw interrupted;
            } catch (TenureException failure) {
                onFailure.run();
                if (pace.failed(Clock.now(), failure, heard, transport.endpoints().size() == 1)) {
                    deadline = Math.min(Math.max(Clock.now() + timeout, retryUntil), endsBy);
                    failures = 0;
                }
                Endpoint tried = attempt == null ? null : attempt.endpoint;
                boolean wasInDoubt = body != null && inDoubt;
                endAttempt(heard || isClosed() || failure.kind() == Kind.OUTCOME_UNKNOWN);
                boolean mustRetry = listener != null && !isClosed() && listener.failed(failure);
                if (transport.replacesToken(failure) && !hasReplacedToken) {
                    hasReplacedToken = true;
                    continue;
                }
                // WAIT_MOVED means that a late attempt of this very call has taken the place in the queue.
                if (!failure.isTemporary() && !mustRetry && !failure.reason().equals("WAIT_MOVED")) {
                    throw wasInDoubt ? failure.afterDoubt() : failure;
                }
                long backoff = 10 * Clock.MILLISECOND << Math.min(failures, 5);
                long spread = backoff + (heard ? Math.min(STREAM_SPREAD, timeout / 10) : 0);
                long delay = Math.max(failure.retryAfter().toNanos(), backoff) + (long) (Math.random() * spread);
                TenureException telling = heard ? failure : outage.add(tried, failure);
                boolean isOver = Clock.now() + delay >= (pace.wasShed ? endsBy : deadline);
                if (isOver || !transport.served && outage.isHopeless(transport.endpoints())) {
                    throw telling.conclude(body != null && inDoubt);
                }
                if (outage.isTotal(transport.endpoints())) {
                    transport.warnings.warn("no replica serves a call", telling);
                }
                closing.await(delay, TimeUnit.NANOSECONDS);
            }
        }
    }

    private Json begin(int failures, long deadline) throws InterruptedException {
        attemptSent = Clock.now();
        long allowed = pace.begin(attemptSent, deadline, attemptTimeout, 1 + failures / transport.endpoints().size());
        long end = Math.min(attemptSent + allowed, endsBy);
        if (pace.isShort) {
            transport.pool.doubt(transport.current());
        }
        attempt = new Attempt(this, transport.current(), Attempt.Role.CALL);
        checkOpen();
        long limit = Math.max(end - attemptSent, Clock.MILLISECOND);
        Json first = isRelease ? new HedgedRelease(this, attempt).send(limit) : attempt.next(limit);
        pace.answered(Clock.now());
        return first;
    }

    private synchronized void endAttempt(boolean mayHaveEffect) {
        inDoubt |= mayHaveEffect;
        if (attempt != null) {
            attempt.close();
            attempt = null;
        }
    }

    boolean isClosed() {
        return closing.getCount() == 0;
    }

    void checkOpen() {
        if (isClosed()) {
            throw TenureException.misuse("the client or the watch is closed");
        }
    }

    @Override
    public synchronized void close() {
        closing.countDown();
        if (attempt != null) {
            attempt.close();
        }
    }
}
