package dev.tenure;

import java.time.Duration;
import java.util.Optional;
import java.util.OptionalLong;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;

/**
 * Shows that a node is alive by renewing a lease under its name, and acquires that lease again after a loss. A new
 * process takes over the name at once. The old one then waits until the new one is gone. Threads may share a heartbeat.
 */
public final class Heartbeat implements AutoCloseable {
    /** What a heartbeat is doing. */
    public enum State {
        /** The node does not count as alive yet: no replica has responded, or another process has its name. */
        WAITING,
        /** The node counts as alive. */
        BEATING,
        /** The node counts as gone, or soon will. The heartbeat tries to come back. */
        LOST,
        /** The heartbeat has ended. If its settings are wrong, the status has an error. */
        STOPPED
    }

    /**
     * A snapshot of a heartbeat.
     *
     * @param token the fencing token while BEATING. Each loss brings a new one.
     * @param holder the holder that is in the way while WAITING, or ""
     * @param lostReason the {@link LeaseLostException#reason} while LOST, or ""
     * @param error the last error while WAITING, or the one that has STOPPED the heartbeat
     */
    public record Status(
            State state, OptionalLong token, String holder, String lostReason, Optional<TenureException> error) {
        private static Status of(State state, String holder, String lostReason, TenureException error) {
            return new Status(state, OptionalLong.empty(), holder, lostReason, Optional.ofNullable(error));
        }
    }

    /** A status, its lease while BEATING, and a latch that opens when it is replaced. */
    private record Current(Status status, Lease lease, CountDownLatch replaced) {}

    private static final Status STOPPED = Status.of(State.STOPPED, "", "", null);
    /** The bound of each wait, in case a wake-up is missed. */
    private static final long MAX_WAIT = Clock.SECOND;

    private final Acquire request;
    private final Thread thread = Threads.repeating(this::run);
    private final WaitListener listener = new Listener();
    private volatile Current current = new Current(Status.of(State.WAITING, "", "", null), null, new CountDownLatch(1));
    private volatile boolean isStopRequested;
    private volatile boolean keepsLease;
    private volatile TenureException releaseFailure;
    private CompletableFuture<Void> withdrawn = CompletableFuture.completedFuture(null);
    /** Set if another process has taken over the name, which this one must not take back. */
    private boolean isFenced;
    /** The previous lease if it was given up for lack of a renewal, or else null. */
    private Lease unreported;
    /** Completing it ends the acquire in progress. */
    private volatile CompletableFuture<Void> withdrawal = new CompletableFuture<>();

    private Heartbeat(Acquire request) {
        this.request = request;
    }

    static Heartbeat start(Acquire request) {
        var heartbeat = new Heartbeat(request);
        heartbeat.thread.start();
        return heartbeat;
    }

    /** Returns the status. It reads the clock, so an expired lease is never shown as BEATING. */
    public Status status() {
        Current seen = current;
        if (seen.lease == null || !seen.lease.remaining().isZero()) {
            return seen.status;
        }
        Hold hold = seen.lease.hold;
        return hold.isLost() ? Status.of(State.LOST, "", hold.ended.join(), null) : STOPPED;
    }

    /** Waits at most for this time until the status is STOPPED or differs from a known one, and returns the status. */
    public Status awaitChange(Status known, Duration timeout) throws InterruptedException {
        long until = Clock.now() + Durations.nanos("timeout", timeout, 0);
        while (true) {
            CountDownLatch replaced = current.replaced;
            Status status = status();
            if (!status.equals(known) || status.state == State.STOPPED || Clock.now() >= until) {
                return status;
            }
            replaced.await(Math.min(until - Clock.now(), MAX_WAIT), TimeUnit.NANOSECONDS);
        }
    }

    /**
     * Stops the heartbeat and releases the lease, so that others see at once that the node has left. It does so also on
     * an interrupted thread. A repeat is harmless.
     *
     * @throws TenureException if no replica has confirmed the release, so that the lease expires
     */
    public void stop() {
        isStopRequested = true;
        withdrawal.complete(null);
        LockSupport.unpark(thread);
        long timeout = 2 * request.client().transport.timeout + Lease.RELEASE_GRACE;
        if (!Waits.until(() -> !thread.isAlive(), Clock.now() + timeout)) {
            throw TenureException.unknown("the heartbeat has not stopped in time, so its lease may be left to expire");
        } else if (releaseFailure != null) {
            throw releaseFailure;
        }
    }

    /** Does what {@link #stop} does, but only logs a failure. */
    @Override
    public void close() {
        try {
            stop();
        } catch (TenureException failure) {
            request.client().transport.warnings.warn("cannot release the lease of a heartbeat", failure);
        }
    }

    /** Stops the heartbeat without a release, so that the node still counts as alive during a quick restart. */
    public void closeKeepingLease() {
        keepsLease = true;
        close();
    }

    private boolean isStopping() {
        return isStopRequested || request.client().isClosed();
    }

    private void publish(Status status, Lease lease) {
        Current before = current;
        if (!status.equals(before.status)) {
            current = new Current(status, lease, new CountDownLatch(1));
            before.replaced.countDown();
        }
    }

    private void run() throws InterruptedException {
        TenureException failure = beatUntilStopped();
        Waits.until(withdrawn::isDone, Clock.now() + Lease.RELEASE_GRACE);
        publish(Status.of(State.STOPPED, "", "", failure), null);
    }

    /** Returns the error that retrying cannot cure, or null after a stop. */
    private TenureException beatUntilStopped() throws InterruptedException {
        long failures = 0;
        for (withdrawal = new CompletableFuture<>(); !isStopping(); withdrawal = new CompletableFuture<>()) {
            Acquire next = request.with(
                    request.terms(), !isFenced, request.onQueued(), request.namespace(), request.retention());
            try {
                beat(next.run(Long.MAX_VALUE, withdrawal, release -> withdrawn = release, listener).orElseThrow());
                failures = 0;
                if (unreported != null) {
                    // All nodes may be returning now, so the attempts get the time of a slow cluster.
                    request.client().transport.latency.silences = Pace.SILENCES_UNTIL_SLOW;
                    pauseBeforeRejoin(0);
                }
            } catch (TenureException failure) {
                if (isStopping()) {
                    break;
                } else if (failure.kind() == TenureException.Kind.MISUSE) {
                    Log.warn("the heartbeat of " + Json.write(request.name()) + " has stopped", failure);
                    return failure;
                }
                listener.failed(failure);
                request.client().transport.warnings.warn("cannot send a heartbeat; retrying", failure);
                pauseBeforeRejoin(++failures);
            }
        }
        return null;
    }

    /** Keeps the nodes that have lost their leases together from coming back together. */
    private void pauseBeforeRejoin(long failures) {
        long until = Clock.now() + RenewalPolicy.rejoinDelay(request.duration().toNanos(), failures, Math.random());
        while (!isStopping() && Clock.now() < until) {
            Waits.pause(Math.min(until - Clock.now(), MAX_WAIT));
        }
    }

    /** Keeps a lease until it is lost or the heartbeat stops. */
    private void beat(Lease lease) throws InterruptedException {
        Hold hold = lease.hold;
        try {
            publish(new Status(State.BEATING, OptionalLong.of(lease.token()), "", "", Optional.empty()), lease);
            // Before the new grant, this release would have shown the node as having left.
            if (unreported != null) {
                unreported.sendReport();
                unreported = null;
            }
            hold.ended.thenRun(() -> LockSupport.unpark(thread));
            while (!isStopRequested && hold.remaining(Clock.now()) > 0) {
                Waits.pause(MAX_WAIT);
            }
            if (hold.isLost()) {
                isFenced = hold.ended.join().equals("RECLAIMED");
                unreported = hold.ended.join().equals(Hold.NOT_RENEWED) ? lease : null;
                publish(status(), null);
                if (hold.ended.join().equals(Hold.REVOKED)) {
                    // A heartbeat has no work for which the next holder would have to wait.
                    lease.releaseUnchecked();
                }
            } else if (keepsLease) {
                hold.registration.drop();
                hold.ended.complete(ShardSet.KEPT);
            } else if (!hold.ended.isDone()) {
                hold.report.isShuttingDown = true;
                lease.releaseUnchecked();
            }
        } catch (TenureException failure) {
            releaseFailure = failure;
        } finally {
            // After a failed allocation, nobody else would stop the renewals.
            hold.ended.complete(Hold.NOT_RENEWED);
        }
    }

    private final class Listener implements WaitListener {
        @Override
        public void accepted(Json response) {
            // A repeated position has no lease.
            if (response.get("queued").has("lease")) {
                publish(Status.of(State.WAITING, response.get("queued").get("lease").text("holder"), "", null), null);
            }
        }

        @Override
        public boolean failed(TenureException failure) {
            publish(Status.of(State.WAITING, "", "", failure), null);
            return false;
        }
    }
}
