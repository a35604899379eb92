package dev.tenure;

import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.function.Supplier;

/** Tells the program of an event of a hold by futures, whose actions never run on the thread that causes the event. */
final class Notice<T> {
    /** A future whose queries do not rely on the thread that completes it, which is late after a pause. */
    final class CheckedFuture extends CompletableFuture<T> {
        @Override
        public boolean isDone() {
            return isOverdue() || super.isDone();
        }

        @Override
        public T getNow(T absent) {
            return isOverdue() ? value.get() : super.getNow(absent);
        }

        @Override
        public T get(long timeout, TimeUnit unit) throws InterruptedException, ExecutionException, TimeoutException {
            try {
                return super.get(timeout, unit);
            } catch (TimeoutException incomplete) {
                if (isDone()) {
                    return getNow(null);
                }
                throw incomplete;
            }
        }

        /** Tells whether the event has happened although the future is incomplete. Actions must not run here. */
        private boolean isOverdue() {
            check.run();
            boolean hasHappened = event.isDone();
            if (hasHappened && getNumberOfDependents() == 0) {
                complete(value.get());
            }
            return hasHappened && !super.isDone();
        }
    }

    private final CompletableFuture<?> event;
    private final Supplier<T> value;
    /** Causes the event if it is due. */
    private final Runnable check;
    private List<CompletableFuture<T>> waiting = new ArrayList<>();

    Notice(CompletableFuture<?> event, Supplier<T> value, Runnable check) {
        this.check = check;
        this.event = event;
        this.value = value;
        event.thenRun(this::tell);
    }

    /** Returns a new future, which is complete if the event has happened. */
    synchronized CompletableFuture<T> future() {
        var future = new CheckedFuture();
        if (event.isDone()) {
            future.complete(value.get());
        } else {
            waiting.add(future);
        }
        return future;
    }

    private synchronized void tell() {
        List<CompletableFuture<T>> futures = waiting;
        waiting = List.of();
        if (!futures.isEmpty()) {
            Threads.startNotice(() -> complete(futures));
        }
    }

    /** A program that polls leaves many futures without actions, and those need no thread each. */
    private void complete(List<CompletableFuture<T>> futures) {
        T told = value.get();
        CompletableFuture<T> last = futures.get(futures.size() - 1);
        for (CompletableFuture<T> future : futures) {
            if (future == last || future.getNumberOfDependents() == 0) {
                future.complete(told);
            } else {
                Threads.startOrRun(() -> future.complete(told));
            }
        }
    }
}
