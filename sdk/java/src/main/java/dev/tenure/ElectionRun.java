package dev.tenure;

import dev.tenure.TermPolicy.Then;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/** One runUntil or elector: it campaigns while the candidate is healthy, and supervises each term, until shutdown. */
final class ElectionRun {
    /** How a series of terms has ended. The failure is null after a normal end. */
    private record Outcome(Throwable failure) {}

    private static final Outcome NORMAL = new Outcome(null);
    private static final String ON_STOPPED = "onStopped";
    private static final long RETRY_DELAY = 500 * Clock.MILLISECOND;

    final RunSignals signals;
    private final Acquire request;
    private final RunSettings settings;
    private final Candidacy candidacy;
    private final Term.Work<?> work;
    private final HealthMonitor health;
    private final LeaderNotifier notifier;
    private volatile TermDriver driver;
    /** The release of the newest place or grant that was given up. */
    private volatile Thread stoppedCallback;
    private CompletableFuture<Void> withdrawn = CompletableFuture.completedFuture(null);

    ElectionRun(Acquire acquire, RunSettings settings, Candidacy candidacy, Term.Work<?> work) {
        this.settings = settings;
        this.candidacy = candidacy;
        this.work = Arguments.required("work", work);
        request = acquire.with(settings.terms, false,
                position -> Log.runCallback("onQueued", () -> acquire.onQueued().accept(position)),
                acquire.namespace(), null);
        signals = new RunSignals(request.client(), settings.healthCheck == null);
        health = new HealthMonitor(request.name(), settings, signals, candidacy);
        notifier = new LeaderNotifier(request, settings.onNewLeader);
    }

    /** Reserves the election for this run, until {@link #end}. */
    void begin() {
        candidacy.beginRun(signals);
    }

    void end() {
        candidacy.endRun();
    }

    /** Runs on this thread, and throws as {@link Election#runUntil} describes. */
    @SuppressWarnings("unchecked")
    <E extends Exception> void runOrThrow() throws E, InterruptedException {
        Throwable failure = run(false);
        boolean isFatal = failure instanceof Error || failure instanceof StillRunningException;
        if (signals.isShuttingDown() && signals.wasInterrupted()) {
            if (!isFatal) {
                var interrupted = new InterruptedException("the election was shut down by an interrupt");
                Optional.ofNullable(failure).ifPresent(interrupted::addSuppressed);
                throw interrupted;
            }
            Thread.currentThread().interrupt();
        }
        if (failure instanceof Error error) {
            throw error;
        } else if (failure != null) {
            throw (E) failure;
        }
    }

    /** Returns the failure that has ended the run, or null. A run that restarts ends only at a shutdown. */
    Throwable run(boolean restarts) {
        signals.superviseOnThisThread();
        if (signals.isShuttingDown()) {
            return null;
        }
        try (health; notifier) {
            health.start();
            notifier.start();
            Throwable failure = leadUntilEnd();
            while (restarts && !signals.isShuttingDown()) {
                pauseBeforeRestart(failure);
                failure = leadUntilEnd();
            }
            Waits.until(withdrawn::isDone, Clock.now() + Lease.RELEASE_GRACE);
            return failure;
        }
    }

    /** Returns whether a thread would wait for itself if it waited for the end of this run. */
    boolean dependsOn(Thread thread) {
        TermDriver current = driver;
        return signals.isSupervisor(thread) || thread == stoppedCallback || current != null && current.isWorker(thread);
    }

    /** Returns the time after a shutdown within which the run ends, unless a callback blocks. */
    long maxShutdownTime() {
        return request.duration().toNanos() + TermPolicy.MAX_ABORT_TIME + request.client().transport.timeout;
    }

    String name() {
        return Json.write(request.name());
    }

    private void pauseBeforeRestart(Throwable failure) {
        long pause = Math.max(request.terms().renewEvery(), Clock.SECOND);
        try {
            Log.warn("the elector of " + name() + " will campaign again, because "
                    + (failure == null ? "its work returned without being cancelled" : "it failed"), failure);
        } catch (OutOfMemoryError full) {
            // The elector must go on without this warning.
        }
        signals.sleep(pause);
    }

    private Throwable leadUntilEnd() {
        while (!signals.isShuttingDown()) {
            try {
                Outcome outcome = campaignAndLead();
                if (outcome != null) {
                    return outcome.failure();
                }
            } catch (OutOfMemoryError full) {
                signals.sleep(RETRY_DELAY);
            }
        }
        return null;
    }

    /** Makes one attempt to lead, and returns null if another must follow. */
    private Outcome campaignAndLead() {
        CompletableFuture<Void> withdrawal = signals.newWithdrawal();
        if (!signals.mayCampaign() || candidacy.hasStuckWork()) {
            signals.await(Long.MAX_VALUE);
            return null;
        }
        Lease lease;
        try {
            WaitListener listener = candidacy.listener();
            lease = request.run(Long.MAX_VALUE, withdrawal, release -> withdrawn = release, listener).orElseThrow();
        } catch (InterruptedException interrupted) {
            signals.noteInterrupt();
            return null;
        } catch (TenureException failure) {
            return withdrawal.isDone() || signals.isShuttingDown() ? null : afterFailedCampaign(failure);
        }
        if (!startTerm(lease)) {
            signals.sleep(Math.min(RETRY_DELAY, settings.terms.renewEvery()));
            return null;
        }
        return afterTerm(driver.supervise(), lease);
    }

    private Outcome afterFailedCampaign(TenureException failure) {
        candidacy.noteError(failure);
        if (!failure.isTemporary()) {
            return new Outcome(failure);
        }
        request.client().transport.warnings.warn("a candidate cannot campaign; retrying", failure);
        signals.sleep(RETRY_DELAY);
        return null;
    }

    /** Starts the work, or else releases the lease. Nothing can fail after the start. */
    private boolean startTerm(Lease lease) {
        boolean hasStarted = false;
        try {
            long stepDowns = signals.stepDowns();
            if (signals.mayCampaign()) {
                driver = new TermDriver(lease, request.duration().toNanos(), signals, stepDowns, work);
                notifier.offer(new Election.Leader(lease.holder(), lease.token(), request.data().clone()));
                hasStarted = driver.start(candidacy);
            }
        } catch (OutOfMemoryError full) {
            request.client().transport.warnings.warn("start", "cannot start the work of the election " + name()
                    + ": " + full);
        } finally {
            if (!hasStarted) {
                lease.hold.report.isReceived = false;
                abortTerm(lease);
            }
        }
        return hasStarted;
    }

    /** The candidate may already have shown itself as the leader, and then onStopped must follow. */
    private void abortTerm(Lease lease) {
        try {
            lease.closeUnchecked();
        } finally {
            if (settings.onStopped != null && candidacy.hasBegunTerm(lease)) {
                callOnStopped();
            }
        }
    }

    /** A failed allocation here must not turn the end of the run into another campaign. */
    private Outcome afterTerm(Then then, Lease lease) {
        if (settings.onStopped != null) {
            callOnStopped();
        }
        while (true) {
            try {
                return outcome(then, lease);
            } catch (OutOfMemoryError full) {
                Waits.pause(Waits.AFTER_ERROR);
            }
        }
    }

    /** Waits for the callback for as long as work has to stop, because it may need a lock that stuck work holds. */
    private void callOnStopped() {
        try {
            Thread callback = new Thread(() -> Log.runCallback(ON_STOPPED, settings.onStopped), "tenure-stopped");
            callback.setDaemon(true);
            stoppedCallback = callback;
            callback.start();
            if (!Waits.until(() -> !callback.isAlive(), Clock.now() + settings.terms.stopBefore())) {
                Log.warn("onStopped of the election " + name() + " has not returned in time, and is no longer awaited");
            }
        } catch (OutOfMemoryError noThread) {
            if (stoppedCallback == null || stoppedCallback.getState() == Thread.State.NEW) {
                Log.runCallback(ON_STOPPED, settings.onStopped);
            }
        } finally {
            stoppedCallback = null;
        }
    }

    private Outcome outcome(Then then, Lease lease) {
        if (then == Then.STILL_RUNNING) {
            return new Outcome(new StillRunningException(lease.name(), lease.token()));
        } else if (then == Then.FAIL) {
            return new Outcome(driver.failure());
        } else if (driver.failure() != null) {
            Log.warn("the cancelled work of the election " + name() + " failed", driver.failure());
        }
        return then == Then.RETURN ? NORMAL : null;
    }
}
