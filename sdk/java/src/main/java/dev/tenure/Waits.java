package dev.tenure;

import java.util.concurrent.locks.LockSupport;
import java.util.function.BooleanSupplier;

/** Waits that allocate nothing and do not pin a virtual thread. They postpone interrupts, and keep the flag. */
final class Waits {
    /** The pause after a failed allocation, each of which costs a full garbage collection. */
    static final long AFTER_ERROR = 50 * Clock.MILLISECOND;
    private static final long POLL_INTERVAL = 2 * Clock.MILLISECOND;
    private static final int MAX_ATTEMPTS = 1200;

    private Waits() {}

    /** Sleeps for this time, or until the thread is unparked. */
    static void pause(long nanos) {
        boolean interrupted = Thread.interrupted();
        LockSupport.parkNanos(nanos);
        if (interrupted) {
            Thread.currentThread().interrupt();
        }
    }

    /** Polls a condition until a deadline, and returns its last value. */
    static boolean until(BooleanSupplier condition, long deadline) {
        while (!condition.getAsBoolean()) {
            if (Clock.now() >= deadline) {
                return false;
            }
            pause(POLL_INTERVAL);
        }
        return true;
    }

    /** Runs an idempotent task, and retries it for at least a minute while the heap is full. */
    static void retryOnFullHeap(Runnable task) {
        for (int attempt = 1; attempt < MAX_ATTEMPTS; attempt++) {
            try {
                task.run();
                return;
            } catch (OutOfMemoryError full) {
                pause(AFTER_ERROR);
            }
        }
        task.run();
    }
}
