package dev.tenure;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.locks.ReentrantLock;

/** A hold of this process. It is renewed in the background until it is released or lost. Threads may share it. */
public final class Lease implements AutoCloseable {
    private final Client client;
    private final String name;
    private final String holder;
    private final Hold hold;
    /** The lock that makes newer data wait for the answer to older data. */
    private final ReentrantLock publishing = new ReentrantLock(true);
    /** The number of the newest data, by which the cluster ignores late attempts. */
    private long dataSequence;

    Lease(Client client, String name, String holder, Hold hold) {
        this.client = client;
        this.name = name;
        this.holder = holder;
        this.hold = hold;
    }

    /** Returns the name of the lease. */
    public String name() {
        return name;
    }

    /** Returns the name under which this process holds the lease. */
    public String holder() {
        return holder;
    }

    /** Returns the fencing token, which is larger than those of all earlier grants. */
    public long token() {
        return hold.token;
    }

    /** Reads the clock, and returns the time for which this process may rely on the lease. Zero is final. */
    public Duration remaining() {
        return Duration.ofNanos(hold.remaining(Clock.now()));
    }

    /** Reads the clock, and throws a {@link LeaseLostException} if the hold is over. */
    public void check() {
        if (remaining().isZero()) {
            throw new LeaseLostException(hold.ended.join(), hold.failure);
        }
    }

    /**
     * Returns a new future that completes on a thread of its own when the hold ends, also by a release. It may be late
     * after a pause of the process, so call {@link #check} before each step that needs the lease.
     */
    public CompletableFuture<LeaseLostException> lost() {
        return hold.ended.thenApplyAsync(reason -> new LeaseLostException(reason, hold.failure), Transport.THREADS);
    }

    /**
     * Replaces the holder data (at most 4 KiB), and keeps the token.
     *
     * @throws LeaseLostException if the hold is over
     * @throws TenureException if the data is not known to be published, which does not end the hold
     */
    public void publish(byte[] data) throws InterruptedException {
        publishing.lockInterruptibly();
        try {
            long sent = Clock.now();
            var items = List.of(Map.of("token", hold.token, "holderData", data, "dataSequence", ++dataSequence));
            hold.apply(Call.renew(client.transport, items, this::check).only().list("results").get(0), sent);
            check();
        } finally {
            publishing.unlock();
        }
    }

    /**
     * Ends the hold here, and then tells the cluster, which grants the lease to the next waiter. A repeat is harmless.
     *
     * @throws TenureException if no replica confirmed it, so that the lease runs out by itself
     */
    public void release() throws InterruptedException {
        release(client.transport.timeout);
    }

    /** Releases the lease, also on an interrupted thread, and throws nothing. If that fails, the lease runs out. */
    @Override
    public void close() {
        // A lost lease is about to run out anyway, so it gets little time.
        releaseQuietly(remaining().isZero() ? Clock.SECOND : client.transport.timeout);
    }

    /** Releases the lease, and tells whether the cluster has confirmed it. */
    boolean releaseQuietly(long timeout) {
        boolean interrupted = Thread.interrupted();
        try {
            release(timeout);
            return true;
        } catch (TenureException | InterruptedException failure) {
            interrupted |= failure instanceof InterruptedException;
            return false;
        } finally {
            if (interrupted) {
                Thread.currentThread().interrupt();
            }
        }
    }

    private void release(long timeout) throws InterruptedException {
        hold.release();
        var call = new Call(client.transport, () -> client.path(name) + "/release", Map.of("token", hold.token));
        call.timeout = timeout;
        call.only();
    }
}
