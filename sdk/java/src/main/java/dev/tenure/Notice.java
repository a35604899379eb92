package dev.tenure;

import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.function.Supplier;

/** Tells the program of an event of a hold by futures, whose actions never run on the thread that causes the event. */
final class Notice<T> {
    /** A future whose queries do not rely on the thread that completes it, which is late after a pause. */
    class CheckedFuture extends CompletableFuture<T> {
        @Override
        public boolean isDone() {
            return isOverdue() || super.isDone();
        }

        @Override
        public T getNow(T absent) {
            return isOverdue() ? value.get() : super.getNow(absent);
        }

        @Override
        public T get() throws InterruptedException, ExecutionException {
            return checked(super.get());
        }

        @Override
        public T join() {
            return checked(super.join());
        }

        /** Lets the source of the event see that the program has been told. */
        private T checked(T result) {
            check.run();
            return result;
        }

        @Override
        public T get(long timeout, TimeUnit unit) throws InterruptedException, ExecutionException, TimeoutException {
            try {
                return checked(super.get(timeout, unit));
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
                settle(value.get());
            }
            return hasHappened && !super.isDone();
        }

        void settle(T result) {
            super.complete(result);
        }
    }

    /** A future that several callers get. None of them can complete it, which would hide the event from the others. */
    final class SharedFuture extends CheckedFuture {
        @Override
        public boolean complete(T result) {
            return false;
        }

        @Override
        public boolean completeExceptionally(Throwable error) {
            return false;
        }

        @Override
        public boolean cancel(boolean interrupt) {
            return false;
        }

        @Override
        public CompletableFuture<T> completeAsync(Supplier<? extends T> supplier, Executor executor) {
            return copy().completeAsync(supplier, executor);
        }

        @Override
        public CompletableFuture<T> orTimeout(long timeout, TimeUnit unit) {
            return copy().orTimeout(timeout, unit);
        }

        @Override
        public CompletableFuture<T> completeOnTimeout(T result, long timeout, TimeUnit unit) {
            return copy().completeOnTimeout(result, timeout, unit);
        }
    }

    /** A future must be kept, because an action may be added at any time. Beyond this number, callers share them. */
    static final int MAX_PRIVATE = 256;
    /** The number of the newest shared futures that are searched for one without actions. */
    private static final int REUSE_WINDOW = 16;

    private final CompletableFuture<?> event;
    private final Supplier<T> value;
    /** Causes the event if it is due. */
    private final Runnable check;
    private final List<CheckedFuture> waiting = new ArrayList<>();
    private boolean isSharing;
    private boolean isTold;

    Notice(CompletableFuture<?> event, Supplier<T> value, Runnable check) {
        this.check = check;
        this.event = event;
        this.value = value;
        event.thenRun(this::tell);
    }

    /** Returns a future, which is complete if the event has happened. */
    CompletableFuture<T> future() {
        CheckedFuture future = register();
        if (future == null) {
            future = new CheckedFuture();
            future.settle(value.get());
        }
        return future;
    }

    /** Returns a future that waits for the event, or null if that has happened. */
    private synchronized CheckedFuture register() {
        if (event.isDone()) {
            return null;
        }
        if (!isSharing && waiting.size() == MAX_PRIVATE) {
            // isDone would read the clock, and so take the monitor of the hold.
            waiting.removeIf(CheckedFuture::isCompletedExceptionally);
            isSharing = waiting.size() == MAX_PRIVATE;
        }
        for (int at = waiting.size() - 1; at >= Math.max(MAX_PRIVATE, waiting.size() - REUSE_WINDOW); at--) {
            if (waiting.get(at).getNumberOfDependents() == 0) {
                return waiting.get(at);
            }
        }
        CheckedFuture future = isSharing ? new SharedFuture() : new CheckedFuture();
        waiting.add(future);
        return future;
    }

    /** Starts to complete the futures if the event has happened. It can be repeated after a failed allocation. */
    synchronized void tell() {
        if (!isTold && event.isDone()) {
            if (!waiting.isEmpty()) {
                Runnable completion = this::completeAll;
                Threads.start(Threads.NOTICES, () -> Waits.retryOnFullHeap(completion));
            }
            isTold = true;
        }
    }

    /** A program that polls leaves many futures without actions, and those need no thread each. */
    private void completeAll() {
        T told = value.get();
        CheckedFuture last = waiting.get(waiting.size() - 1);
        for (CheckedFuture future : waiting) {
            if (future == last || future.getNumberOfDependents() == 0) {
                future.settle(told);
            } else {
                Threads.startOrRun(() -> future.settle(told));
            }
        }
    }
}
