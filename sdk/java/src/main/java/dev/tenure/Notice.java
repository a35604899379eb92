package dev.tenure;

import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.function.Supplier;

/** Tells the program of an event of a hold by futures, whose actions never run on the thread that causes the event. */
final class Notice<T> {
    private final CompletableFuture<?> event;
    private final Supplier<T> value;
    private List<CompletableFuture<T>> waiting = new ArrayList<>();

    Notice(CompletableFuture<?> event, Supplier<T> value) {
        this.event = event;
        this.value = value;
        event.thenRun(this::tell);
    }

    /** Returns a new future, which is complete if the event has happened. */
    synchronized CompletableFuture<T> future() {
        var future = new CompletableFuture<T>();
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
