package dev.tenure;

import java.util.Arrays;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.function.BiConsumer;
import java.util.function.Consumer;

/** One candidate, made by {@link LeaseBuilder#election}. The holder of the lease is the elected leader. */
public final class Election {
    /** An elected leader, with its fencing token and the data that it has published. */
    public record Leader(String holder, long token, byte[] data) {
        @Override
        public boolean equals(Object other) {
            return other instanceof Leader that
                    && token == that.token && holder.equals(that.holder) && Arrays.equals(data, that.data);
        }

        @Override
        public int hashCode() {
            return Long.hashCode(token);
        }
    }

    /** The work of an elected leader, or of a run. */
    @FunctionalInterface
    public interface Work<E extends Exception> {
        /** Does the work, and ends when its thread is interrupted. It must wait for the tasks that it starts. */
        void run(Lease lease) throws E, InterruptedException;
    }

    private static final long CAMPAIGN_RETRY_DELAY = 500 * Clock.MILLISECOND;
    private final Acquire acquire;

    Election(Acquire acquire) {
        this.acquire = acquire;
    }

    /**
     * Waits until this candidate leads, also while no replica answers, which it logs. Releasing the lease resigns.
     *
     * @throws TenureException of the kind REFUSED or MISUSE
     */
    public Lease campaign() throws InterruptedException {
        while (true) {
            try {
                return acquire.run(Long.MAX_VALUE).orElseThrow();
            } catch (TenureException failure) {
                if (!failure.isTemporary()) {
                    throw failure;
                }
                acquire.client().transport.warnings.warn("a candidate cannot campaign, and goes on trying", failure);
            }
            TimeUnit.NANOSECONDS.sleep(CAMPAIGN_RETRY_DELAY);
        }
    }

    /**
     * Campaigns, runs the work once on this thread, and resigns when it has ended. An interrupt from elsewhere that
     * coincides with a loss is taken for that loss, so use {@link #runOnNewThread} if an interrupt means shutdown.
     *
     * @throws LeaseLostException if the hold ended first, or with the reason YIELDED if the elected leader was asked to
     *     yield. The work was interrupted, and the interrupt is cleared. An exception of the work is suppressed.
     */
    public <E extends Exception> void run(Work<E> work) throws E, InterruptedException {
        try (Lease lease = campaign()) {
            lease.checkWanted();
            Interrupter.run(lease, work);
            lease.noteSuccess();
            lease.checkWanted();
        }
    }

    /**
     * Does what {@link #run} does on a new thread, and waits for it. A loss interrupts only that thread, so it cannot
     * hide an interrupt of the caller.
     *
     * @throws InterruptedException if the caller was interrupted, whether or not the lease was lost. The work was
     *     interrupted too, and has ended. Its exception is suppressed.
     */
    @SuppressWarnings("unchecked")
    public <E extends Exception> void runOnNewThread(Work<E> work) throws E, InterruptedException {
        if (Thread.interrupted()) {
            throw new InterruptedException();
        }
        var term = new FutureTask<Void>(() -> {
            run(work);
            return null;
        });
        InterruptedException shutdown = runToEnd(new Thread(term, "tenure-leader"));
        try {
            term.get();
        } catch (ExecutionException failed) {
            if (shutdown != null) {
                shutdown.addSuppressed(failed.getCause());
            } else if (failed.getCause() instanceof Error error) {
                throw error;
            } else {
                throw (E) failed.getCause();
            }
        }
        if (shutdown != null) {
            throw shutdown;
        }
    }

    /** Starts a thread, passes interrupts on to it until it has ended, and returns the last of them or null. */
    private static InterruptedException runToEnd(Thread thread) {
        InterruptedException last = null;
        thread.start();
        while (thread.isAlive()) {
            try {
                thread.join();
            } catch (InterruptedException interrupted) {
                last = interrupted;
                thread.interrupt();
            }
        }
        return Thread.interrupted() ? new InterruptedException() : last;
    }

    /**
     * Tells the present elected leader, and then each change of it or of its data, until this thread is interrupted.
     * An empty value means that nobody leads.
     *
     * @throws TenureException of the kind NOT_APPLIED if no replica served it within the timeout
     */
    public void observe(Consumer<Optional<Leader>> observer) throws InterruptedException {
        Optional<Leader> last = null;
        while (true) {
            try (Watch watch = acquire.client().watch(Selection.named(acquire.name()))) {
                for (boolean first = true; ; first = false) {
                    var changes = watch.next().events().stream().map(Election::leaderAfter).toList();
                    for (var next : first && changes.isEmpty() ? List.of(Optional.<Leader>empty()) : changes) {
                        if (!next.equals(last)) {
                            observer.accept(next);
                        }
                        last = next;
                    }
                }
            } catch (TenureException failure) {
                if (!failure.status().equals("OUT_OF_RANGE")) {
                    throw failure;
                }
            }
        }
    }

    /**
     * Like {@link #observe}, but outlasts any outage. The observer gets the last known elected leader, and whether
     * there is contact with a quorum, whenever either changes. Quick changes may come as one.
     */
    public void observeStates(BiConsumer<Optional<Leader>, Boolean> observer) throws InterruptedException {
        var contact = new Contact(Clock.now());
        Optional<Leader> leader = Optional.empty();
        Boolean wasCurrent = null;
        while (true) {
            try (Watch watch = acquire.client().watch(Selection.named(acquire.name()))) {
                watch.track(contact);
                for (boolean hasBegun = false; ; ) {
                    Watch.State state = watch.nextState();
                    Optional<Leader> next = !hasBegun && state.update().revision() > 0 ? Optional.empty() : leader;
                    hasBegun = state.update().revision() > 0;
                    for (Watch.Event event : state.update().events()) {
                        next = leaderAfter(event);
                    }
                    if (wasCurrent == null || wasCurrent != state.isCurrent() || !next.equals(leader)) {
                        observer.accept(next, state.isCurrent());
                    }
                    leader = next;
                    wasCurrent = state.isCurrent();
                }
            } catch (TenureException failure) {
                if (!failure.status().equals("OUT_OF_RANGE")) {
                    throw failure;
                }
            }
        }
    }

    private static Optional<Leader> leaderAfter(Watch.Event event) {
        LeaseInfo lease = event.lease();
        boolean leads = !event.type().equals("DELETED") && lease.state().equals("HELD");
        return leads ? Optional.of(new Leader(lease.holder(), lease.token(), lease.holderData())) : Optional.empty();
    }
}
