package dev.tenure;

import java.util.LinkedHashMap;
import java.util.Map;
import java.util.concurrent.TimeUnit;

/**
 * Releases holds whose work has ended and whose release no replica has confirmed, so that nobody waits for them to run
 * out. It sends one release at a time, and nothing waits for it.
 */
final class Abandoned {
    /** The bound of the repeats. It is far above a usual duration, because holds outlast an outage of the cluster. */
    private static final long MAX_TIME = 3600 * Clock.SECOND;
    private static final long RETRY_DELAY = 250 * Clock.MILLISECOND;

    /** The time until which each release is repeated, the oldest first. */
    private final Map<Lease, Long> queue = new LinkedHashMap<>();
    private final Runnable worker = this::run;
    private boolean running;

    synchronized void add(Lease lease) {
        queue.putIfAbsent(lease, Clock.now() + MAX_TIME);
        running = running || Threads.tryStart(() -> Waits.retryOnFullHeap(worker));
    }

    private void run() {
        for (var next = after(null); next != null; next = after(next.getKey())) {
            release(next.getKey(), next.getValue());
        }
    }

    /** Removes a lease, and returns the next one, or null. */
    private synchronized Map.Entry<Lease, Long> after(Lease done) {
        queue.remove(done);
        running = !queue.isEmpty();
        return running ? Map.Entry.copyOf(queue.entrySet().iterator().next()) : null;
    }

    private static void release(Lease lease, long until) {
        try {
            while (Clock.now() < until && !tryRelease(lease)) {
                TimeUnit.NANOSECONDS.sleep(RETRY_DELAY);
            }
        } catch (InterruptedException interrupted) {
            // The lease runs out by itself.
        }
    }

    private static boolean tryRelease(Lease lease) throws InterruptedException {
        try {
            return lease.releaseAgain();
        } catch (RuntimeException | Error failure) {
            return false;
        }
    }
}
