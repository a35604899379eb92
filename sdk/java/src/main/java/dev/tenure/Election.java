package dev.tenure;

import java.lang.ref.WeakReference;
import java.time.Duration;
import java.util.Arrays;
import java.util.Optional;
import java.util.concurrent.CompletionStage;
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

    /** The work of {@link LeaseBuilder#runOnce}. That of a leader is a {@link Term.Work}. */
    @FunctionalInterface
    public interface Work<E extends Exception> {
        /** Does the work, and ends when its thread is interrupted. It must wait for the tasks that it starts. */
        void run(Lease lease) throws E, InterruptedException;
    }

    /** Tests whether this candidate is fit to lead. */
    @FunctionalInterface
    public interface HealthCheck {
        /** Fails by returning false or throwing. It is interrupted when it times out. */
        boolean isHealthy() throws Exception;
    }

    private final Acquire acquire;
    private final Candidacy candidacy;
    private final RunSettings settings;

    Election(Acquire acquire) {
        this.acquire = acquire;
        candidacy = new Candidacy(acquire.client().transport.warnings, acquire.guard());
        settings = new RunSettings(acquire);
    }

    /**
     * Campaigns and leads until {@code shutdown} completes, normally or not, or the client is closed. It runs the work
     * on a new daemon thread for each {@link Term}, and campaigns again after a loss, a yield or a failed health check.
     * It also returns if the work returns without being cancelled.
     *
     * <p>The lease is released only after the work has returned. After any exception it is left to expire, although
     * the InterruptedException or LeaseLostException of a cancelled term does not fail the call. By default, the lease
     * is renewed every 2/15 of the duration, and a leader that cannot renew has a third of it to stop.
     *
     * @throws E what the work throws. After a loss, a yield or a failed health check, an exception is only logged.
     * @throws StillRunningException if cancelled work has not stopped in time. End the process.
     * @throws InterruptedException if the caller was interrupted, which is a shutdown. The term has ended, and an
     *     exception of the work is suppressed.
     * @throws TenureException if the campaign is rejected, or this election is already running
     */
    public <E extends Exception> void runUntil(CompletionStage<?> shutdown, Term.Work<E> work)
            throws E, InterruptedException {
        ElectionRun run = newRun(work);
        // A stage that outlives many calls keeps each of their listeners, so these must not keep the runs.
        var signals = new WeakReference<>(run.signals);
        Arguments.required("shutdown", shutdown).whenComplete(
                (value, failure) -> Optional.ofNullable(signals.get()).ifPresent(RunSignals::requestShutdown));
        run.begin();
        try {
            run.<E>runOrThrow();
        } finally {
            run.end();
        }
    }

    /** Prepares an elector, which does the work of {@link #runUntil} in the background, and sends nothing. */
    public Elector elector(Term.Work<?> work) {
        return new Elector(newRun(work));
    }

    private synchronized ElectionRun newRun(Term.Work<?> work) {
        return new ElectionRun(acquire, new RunSettings(settings), candidacy, work);
    }

    /**
     * Sets a callback that follows each term of this candidate. Like the other settings of an election, it applies to
     * later calls of {@link #runUntil} and {@link #elector}. An exception of a callback is only logged.
     */
    public synchronized Election onStopped(Runnable callback) {
        settings.onStopped = Arguments.required("onStopped", callback);
        return this;
    }

    /** Sets a callback for each new leader, including this candidate. It runs on a thread of its own. */
    public synchronized Election onNewLeader(Consumer<Leader> callback) {
        settings.onNewLeader = Arguments.required("onNewLeader", callback);
        return this;
    }

    /** Sets a check that must pass for this candidate to campaign. A leader steps down when it fails. */
    public synchronized Election healthCheck(HealthCheck check) {
        settings.healthCheck = Arguments.required("healthCheck", check);
        return this;
    }

    /** Sets the time from the end of one health check to the start of the next. The default is 1 s. */
    public synchronized Election healthCheckInterval(Duration interval) {
        settings.checkInterval = Durations.nanos("healthCheckInterval", interval, Clock.MILLISECOND);
        return this;
    }

    /** Sets the time after which a health check has failed. The default is a third of the duration, at least 1 s. */
    public synchronized Election healthCheckTimeout(Duration timeout) {
        settings.checkTimeout = Durations.nanos("healthCheckTimeout", timeout, Clock.MILLISECOND);
        return this;
    }

    /** Sets the number of consecutive failed checks after which a leader steps down. The default is 1. */
    public synchronized Election healthCheckFailures(int failures) {
        if (failures < 1) {
            throw TenureException.misuse("healthCheckFailures is " + failures + ", but must be 1 or more");
        }
        settings.checkFailures = failures;
        return this;
    }

    /** Reads the current leader from the cluster, with a linearizable read. It returns nothing if nobody leads. */
    public Optional<Leader> leader() throws InterruptedException {
        return acquire.client().get(acquire.name()).flatMap(Election::leaderOf);
    }

    /** Reads the clock, and returns whether this candidate leads. It sends nothing. */
    public boolean isLeader() {
        return candidacy.isLeader();
    }

    /** Returns the state of this candidate, for metrics. It sends nothing. */
    public ElectionStatus status() {
        return candidacy.status();
    }

    /** Calls {@link #checkHealth(Duration)} with no tolerance. */
    public void checkHealth() {
        candidacy.checkHealth(0);
    }

    /**
     * Checks for stuck work, for a liveness probe. It sends nothing, and neither an outage nor a failing
     * {@link #healthCheck} fails it.
     *
     * @throws StillRunningException if work still runs more than this time after its lease expired or it was given up
     */
    public void checkHealth(Duration tolerance) {
        candidacy.checkHealth(Durations.nanos("tolerance", tolerance, 0));
    }

    /**
     * Gives the observer the last known leader, and whether there is contact with a quorum, at the start and whenever
     * either changes. Quick changes may come as one. An empty leader means that nobody leads. It keeps reconnecting
     * during an outage, and runs until this thread is interrupted.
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

    static Optional<Leader> leaderAfter(Watch.Event event) {
        return event.type().equals("DELETED") ? Optional.empty() : leaderOf(event.lease());
    }

    private static Optional<Leader> leaderOf(LeaseInfo lease) {
        boolean leads = lease.state().equals("HELD") && !lease.revoked();
        return leads ? Optional.of(new Leader(lease.holder(), lease.token(), lease.holderData())) : Optional.empty();
    }
}
