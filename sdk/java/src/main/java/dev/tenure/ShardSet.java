package dev.tenure;

import java.util.HashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;

/**
 * The shards of a worker from their claim to their release. Holds call it with their monitors, so it never calls a
 * hold with its own.
 */
final class ShardSet {
    /** The reason that ends the holds which a worker leaves for its restart. */
    static final String KEPT = "KEPT";
    /** The number of releases that a group sends at a time, each on a thread and a connection. */
    private static final int MAX_RELEASES = 16;

    private final ThreadPoolExecutor releases = new ThreadPoolExecutor(
            MAX_RELEASES, MAX_RELEASES, 1, TimeUnit.SECONDS, new LinkedBlockingQueue<>(), Transport::daemon);
    /** The failure of the last release that no replica has served. */
    private volatile TenureException outage;
    private final Map<Integer, Lease> unreleased = new HashMap<>();
    /** The shards that the program has not taken, the oldest first. */
    private final Set<Lease> ready = new LinkedHashSet<>();
    /** A flag that is set when the group has ended, which then sees to the shards that are not taken. */
    private boolean stopped;
    /** Opens when a shard becomes ready or the group ends. */
    private CountDownLatch changed = new CountDownLatch(1);

    ShardSet() {
        releases.allowCoreThreadTimeOut(true);
    }

    void add(Lease shard) {
        int number = shard.number().orElseThrow();
        Lease earlier;
        synchronized (this) {
            earlier = unreleased.put(number, shard);
        }
        // The cluster grants a shard only when its last hold is over.
        if (earlier != null && earlier.hold.remaining(Clock.now()) > 0) {
            earlier.hold.ended.complete("REVOKED");
        }
        synchronized (this) {
            ready.add(shard);
            changed.countDown();
        }
        shard.hold.ended.thenRun(() -> withdraw(shard));
        shard.hold.yielded.thenRun(() -> withdraw(shard));
    }

    private void withdraw(Lease shard) {
        synchronized (this) {
            if (stopped || !ready.remove(shard)) {
                return;
            }
        }
        shard.releaseInTurn();
    }

    synchronized void stop() {
        stopped = true;
        changed.countDown();
    }

    /** Waits for the oldest shard that is ready, and returns null if the group has ended. */
    Lease take(long wait) throws InterruptedException, TimeoutException {
        long begun = Clock.now();
        while (true) {
            Lease shard = poll(begun, wait);
            if (shard == null) {
                return null;
            } else if (shard.hold.remaining(Clock.now()) > 0 && !shard.hold.yielded.isDone()) {
                shard.hold.report.isReceived = true;
                return shard;
            }
            shard.releaseInTurn();
        }
    }

    /** Waits outside the monitor, where a virtual thread would be pinned. */
    private Lease poll(long begun, long wait) throws InterruptedException, TimeoutException {
        while (true) {
            CountDownLatch next;
            synchronized (this) {
                if (stopped || !ready.isEmpty()) {
                    Lease shard = stopped ? null : ready.iterator().next();
                    ready.remove(shard);
                    return shard;
                }
                if (changed.getCount() == 0) {
                    changed = new CountDownLatch(1);
                }
                next = changed;
            }
            long left = wait - (Clock.now() - begun);
            if (left <= 0) {
                throw new TimeoutException("no shard was granted within the timeout");
            }
            next.await(left, TimeUnit.NANOSECONDS);
        }
    }

    synchronized List<Lease> takeAll() {
        List<Lease> shards = List.copyOf(ready);
        ready.clear();
        return shards;
    }

    synchronized List<Lease> unreleased() {
        return List.copyOf(unreleased.values());
    }

    /** Sends the release of a shard when it has its turn. If no replica serves one, all that wait fail with it. */
    CompletableFuture<Void> release(Lease shard, Call call) {
        if (KEPT.equals(shard.hold.ended.getNow(null))) {
            return CompletableFuture.completedFuture(null);
        }
        TenureException before = outage;
        return CompletableFuture.runAsync(() -> {
            if (outage != before) {
                shard.abandon();
                throw outage;
            }
            try {
                call.only();
            } catch (TenureException failure) {
                if (failure.isTemporary()) {
                    outage = failure;
                    shard.abandon();
                }
                throw failure;
            } catch (InterruptedException interrupted) {
                throw new CompletionException(interrupted);
            }
            synchronized (this) {
                unreleased.remove(shard.number().orElseThrow(), shard);
            }
        }, releases);
    }

    /** Ends the holds of shards, and returns a future that completes when all releases have. */
    static CompletableFuture<Void> releaseAll(List<Lease> shards) {
        return CompletableFuture.allOf(shards.stream().map(Lease::releaseInTurn).toArray(CompletableFuture<?>[]::new));
    }
}
