package dev.tenure;

import dev.tenure.Election.Leader;
import java.util.List;
import java.util.concurrent.ArrayBlockingQueue;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;

/** Calls onNewLeader for each new token. One thread watches and another calls, so a slow callback delays nothing. */
final class LeaderNotifier implements AutoCloseable {
    /** A callback that falls further behind skips the oldest leaders. */
    private static final int MAX_QUEUED = 64;
    private static final long RETRY_DELAY = 500 * Clock.MILLISECOND;
    private static final long DRAIN_TIMEOUT = Clock.SECOND;
    private static final Leader END = new Leader("", 0, new byte[0]);

    private final Acquire request;
    private final Consumer<Leader> callback;
    private final BlockingQueue<Leader> queue = new ArrayBlockingQueue<>(MAX_QUEUED);
    private final Thread watcher = Threads.repeating(this::watch);
    private final Thread caller = Threads.repeating(this::deliver);
    private volatile boolean isClosed;
    private long newestToken;
    /** The cluster that was watched last. Only the watcher uses it. */
    private String clusterId = "";

    /** The callback may be null. */
    LeaderNotifier(Acquire request, Consumer<Leader> callback) {
        this.request = request;
        this.callback = callback;
    }

    void start() {
        if (callback != null) {
            caller.start();
            watcher.start();
        }
    }

    /** Queues a leader, unless it or a later one was queued before. */
    synchronized void offer(Leader leader) {
        if (callback != null && !isClosed && leader.token() > newestToken) {
            enqueue(leader);
            newestToken = leader.token();
        }
    }

    /** Makes the next leader count as new, because another cluster may have lower tokens. */
    private synchronized void forgetUnless(long token) {
        if (token != newestToken) {
            newestToken = 0;
        }
    }

    /** Gives the callback a short time for the leaders in the queue. No call begins after that. */
    @Override
    public void close() {
        synchronized (this) {
            isClosed = true;
            enqueue(END);
        }
        watcher.interrupt();
        if (!Waits.until(() -> !caller.isAlive(), Clock.now() + DRAIN_TIMEOUT)) {
            queue.removeIf(leader -> leader != END);
        }
    }

    private void enqueue(Leader leader) {
        while (!queue.offer(leader)) {
            queue.poll();
        }
    }

    private void deliver() throws InterruptedException {
        for (Leader next = queue.take(); next != END; next = queue.take()) {
            Leader leader = next;
            Log.runCallback("onNewLeader", () -> callback.accept(leader));
        }
    }

    private void watch() throws InterruptedException {
        while (!isClosed && !request.client().isClosed()) {
            try (Watch watch = request.client().watch(Selection.named(request.name()))) {
                follow(watch);
            } catch (TenureException failure) {
                if (failure.kind() != TenureException.Kind.MISUSE) {
                    request.client().transport.warnings.warn("cannot watch the leader; retrying", failure);
                }
            }
            TimeUnit.NANOSECONDS.sleep(RETRY_DELAY);
        }
    }

    /** Keeps one watch through outages, so that it misses no leader. */
    private void follow(Watch watch) throws InterruptedException {
        while (!isClosed) {
            try {
                List<Watch.Event> events = watch.read().events();
                if (!clusterId.isEmpty() && !clusterId.equals(watch.clusterId)) {
                    // This candidate may have been announced as the leader of the new cluster already.
                    forgetUnless(events.isEmpty() ? 0 : events.get(0).lease().token());
                }
                clusterId = watch.clusterId;
                events.forEach(event -> Election.leaderAfter(event).ifPresent(this::offer));
            } catch (TenureException failure) {
                if (!failure.isTemporary() && !failure.isUnauthenticated()) {
                    throw failure;
                }
                TimeUnit.NANOSECONDS.sleep(RETRY_DELAY);
            }
        }
    }
}
