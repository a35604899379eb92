package dev.tenure;

import java.time.Duration;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.TimeoutException;

/** Waits in the way of the calls of this package. */
final class Futures {
    /** A call that waits at most for some time. */
    interface Limited<T> {
        T call(Duration wait) throws InterruptedException, TimeoutException;
    }

    private Futures() {}

    /** Waits for work on another thread, and throws its failure as it is. */
    static void await(Future<?> work) throws InterruptedException {
        try {
            work.get();
        } catch (ExecutionException wrapped) {
            throw wrapped.getCause() instanceof RuntimeException failure ? failure : new IllegalStateException(wrapped);
        }
    }

    /** Makes a call with a wait that no process outlasts. */
    static <T> T withoutLimit(Limited<T> limited) throws InterruptedException {
        try {
            return limited.call(Duration.ofNanos(Long.MAX_VALUE));
        } catch (TimeoutException never) {
            throw new IllegalStateException(never);
        }
    }
}
