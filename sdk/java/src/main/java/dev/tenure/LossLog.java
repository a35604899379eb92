package dev.tenure;

import java.util.ArrayDeque;
import java.util.Deque;
import java.util.concurrent.atomic.AtomicInteger;

/** Logs each lost lease of a client. The queue keeps a slow logger from delaying renewals. */
final class LossLog {
    /** Further losses are only counted until the logger has caught up. */
    private static final int MAX_QUEUED = 1000;
    private static final long FLUSH_TIMEOUT = Clock.SECOND;

    private final Deque<String> queue = new ArrayDeque<>();
    /** 1 while a thread writes, and otherwise 0. */
    private final AtomicInteger writers = new AtomicInteger();
    private final Runnable writer = this::write;
    private long omitted;

    /** Queues the warning for a lease, unless it has had one. */
    synchronized void add(Lease lease, String reason) {
        if (lease.isLossLogged) {
            return;
        }
        if (queue.size() < MAX_QUEUED) {
            Exception failure = lease.hold.failure;
            boolean explains = failure != null && reason.equals(Hold.NOT_RENEWED);
            queue.add("lost the lease " + Json.write(lease.name()) + " with token " + lease.token() + ": " + reason
                    + (explains ? "; the last renewal failed with " + Json.write(failure.getMessage()) : ""));
        } else {
            omitted++;
        }
        lease.isLossLogged = true;
    }

    /** Writes the queued warnings on another thread. */
    void startWriting() {
        if (!isEmpty() && writers.compareAndSet(0, 1)) {
            try {
                Threads.start(Threads.NOTICES, writer);
            } catch (OutOfMemoryError full) {
                writers.set(0);
                throw full;
            }
        }
    }

    /** Waits briefly until the queued warnings are written, because the process may be about to exit. */
    void flush() {
        startWriting();
        Waits.until(this::isEmpty, Clock.now() + FLUSH_TIMEOUT);
    }

    private synchronized boolean isEmpty() {
        return queue.isEmpty() && omitted == 0;
    }

    private void write() {
        do {
            while (!isEmpty()) {
                if (!writeNext()) {
                    Waits.pause(Waits.AFTER_ERROR);
                }
            }
            writers.set(0);
        } while (!isEmpty() && writers.compareAndSet(0, 1));
    }

    /** Returns false if the heap is full. The warning then stays in the queue. */
    private boolean writeNext() {
        try {
            if (!Log.write(System.Logger.Level.WARNING, peek(), null)) {
                return false;
            }
        } catch (OutOfMemoryError full) {
            return false;
        }
        synchronized (this) {
            queue.remove();
        }
        return true;
    }

    private synchronized String peek() {
        if (queue.isEmpty()) {
            queue.add("lost " + omitted + " more leases at the same time");
            omitted = 0;
        }
        return queue.peek();
    }
}
