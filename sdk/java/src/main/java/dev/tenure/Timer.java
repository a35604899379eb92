package dev.tenure;

import java.util.TreeSet;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;

/**
 * Runs short tasks after a delay, on one thread. Unlike the thread of a ScheduledThreadPoolExecutor, it allocates
 * nothing while it waits, and so survives a full heap.
 */
final class Timer {
    private final class Task extends FutureTask<Void> implements Comparable<Task> {
        private final long dueAt;
        private final long number = ++count;

        Task(Runnable action, long dueAt) {
            super(action, null);
            this.dueAt = dueAt;
        }

        @Override
        public int compareTo(Task other) {
            return dueAt == other.dueAt ? Long.compare(number, other.number) : Long.signum(dueAt - other.dueAt);
        }

        @Override
        public boolean cancel(boolean interrupt) {
            remove(this);
            return super.cancel(interrupt);
        }
    }

    private static final long IDLE_TIME = 5 * Clock.SECOND;

    private final TreeSet<Task> tasks = new TreeSet<>();
    private long count;
    private boolean isRunning;
    private boolean isReserved;
    private long wakeAt;

    /** Throws an OutOfMemoryError if the thread cannot be started. */
    synchronized Future<?> schedule(Runnable action, long delay) {
        start();
        var task = new Task(action, System.nanoTime() + Math.min(delay, Long.MAX_VALUE / 4));
        tasks.add(task);
        if (task.dueAt - wakeAt < 0) {
            notifyAll();
        }
        return task;
    }

    /** Sets whether the thread stays while there are no tasks. */
    synchronized void reserve(boolean reserved) {
        isReserved = reserved;
        if (reserved) {
            start();
        }
    }

    private void start() {
        if (!isRunning) {
            Transport.daemon(this::run).start();
            isRunning = true;
        }
    }

    private synchronized void remove(Task task) {
        tasks.remove(task);
    }

    private void run() {
        while (true) {
            try {
                Task task = awaitNext();
                if (task == null) {
                    return;
                }
                task.run();
            } catch (InterruptedException | OutOfMemoryError disturbed) {
                Waits.pause(Waits.AFTER_ERROR);
            }
        }
    }

    /** Returns the next task when it is due, or null if the thread must end. */
    private synchronized Task awaitNext() throws InterruptedException {
        long idleUntil = System.nanoTime() + IDLE_TIME;
        while (true) {
            long now = System.nanoTime();
            Task first = tasks.isEmpty() ? null : tasks.first();
            if (first != null && first.dueAt - now <= 0) {
                tasks.remove(first);
                return first;
            } else if (first == null && !isReserved && idleUntil - now <= 0) {
                isRunning = false;
                return null;
            }
            long wait = first == null ? IDLE_TIME : Math.min(first.dueAt - now, IDLE_TIME);
            wakeAt = now + wait;
            TimeUnit.NANOSECONDS.timedWait(this, wait);
        }
    }
}
