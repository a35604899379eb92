package dev.tenure;

import dev.tenure.Term.Cause;
import dev.tenure.TermPolicy.Action;
import dev.tenure.TermPolicy.Then;
import dev.tenure.TermPolicy.WorkEnd;

/**
 * Runs the work of one term on its own thread, feeds the policy, and carries out its decisions. It polls states instead
 * of receiving events, so a failed allocation cannot make it miss one.
 */
final class TermDriver {
    private final Lease lease;
    private final RunSignals signals;
    /** The number of times that the health check had demanded a step-down before this term. */
    private final long earlierStepDowns;
    private final TermPolicy policy;
    private final Thread worker;
    private final Term term;
    // An interrupt closes the channel that the work waits on. That can block, so other threads run these.
    private final Runnable firstInterrupt;
    private final Runnable secondInterrupt;
    private final Watchdog watchdog;
    private RunningWork running;
    private long cancelledAt;
    private boolean isInterruptedAgain;
    // The worker writes these before it marks the work as ended.
    private boolean hasReturned;
    private Throwable thrown;
    private boolean wasCancelled;

    TermDriver(Lease lease, long duration, RunSignals signals, long earlierStepDowns, Term.Work<?> work) {
        this.lease = lease;
        this.signals = signals;
        this.earlierStepDowns = earlierStepDowns;
        policy = new TermPolicy(duration, lease.hold.terms.stopBefore());
        worker = new Thread(() -> perform(work), "tenure-leader");
        // The caller keeps the JVM alive. Once it has given up on the work, the process must be able to exit.
        worker.setDaemon(true);
        term = new Term(lease, worker, this::currentCause);
        firstInterrupt = term::interruptOnce;
        secondInterrupt = worker::interrupt;
        watchdog = new Watchdog(lease.hold, firstInterrupt);
    }

    /** Starts the work, unless the term is cancelled already. After false or an error, the caller closes the lease. */
    boolean start(Candidacy candidacy) {
        lease.hold.ended.thenRun(signals::wake);
        lease.hold.yielded.thenRun(signals::wake);
        running = lease.beginWork(worker);
        boolean hasStarted = false;
        try {
            if (!term.refresh()) {
                candidacy.beginTerm(lease);
                // This comes first, because the work may fill the heap at once.
                watchdog.arm();
                worker.start();
                hasStarted = true;
            }
        } finally {
            if (!hasStarted) {
                watchdog.disarm();
                running.end();
            }
        }
        return hasStarted;
    }

    /** Waits until the term is over and its lease is released or left to expire. */
    Then supervise() {
        try {
            return superviseUntilEnd();
        } finally {
            watchdog.disarm();
        }
    }

    private Then superviseUntilEnd() {
        Action pending = Action.NONE;
        while (true) {
            try {
                if (pending == Action.NONE) {
                    pending = nextAction();
                }
                if (pending == Action.END) {
                    endTerm();
                    return policy.then() == Then.RETURN && lease.revealedLoss() != null ? Then.FAIL : policy.then();
                }
                carryOut(pending);
                pending = Action.NONE;
            } catch (OutOfMemoryError full) {
                Waits.pause(Waits.AFTER_ERROR);
            }
        }
    }

    /**
     * Returns what the work threw, or else a loss that its release has revealed. Returns null if there is neither, or
     * the work has only passed on its cancellation.
     */
    Throwable failure() {
        boolean isCancellation = thrown instanceof InterruptedException && wasCancelled
                || thrown instanceof LeaseLostException loss && loss.hold == lease.hold;
        return thrown == null || isCancellation ? lease.revealedLoss() : thrown;
    }

    boolean isWorker(Thread thread) {
        return thread == worker;
    }

    private void perform(Term.Work<?> work) {
        try {
            if (!term.refresh()) {
                work.run(term);
                hasReturned = true;
            }
        } catch (Throwable failure) {
            thrown = failure;
        }
        try {
            wasCancelled = term.refresh();
            term.cancel(Cause.WORK_ENDED);
        } finally {
            running.end();
            signals.wake();
        }
    }

    private Cause currentCause() {
        // A closing client ends the lease after it has signalled the shutdown, so the lease is read first.
        boolean hasLeaseEnded = lease.hold.remaining(Clock.now()) == 0;
        if (hasLeaseEnded && lease.hold.isLost()) {
            return Cause.LOST;
        } else if (signals.isShuttingDown()) {
            return Cause.SHUTDOWN;
        } else if (hasLeaseEnded) {
            return Cause.LOST;
        } else if (signals.stepDowns() != earlierStepDowns) {
            return Cause.UNHEALTHY;
        }
        return lease.hold.yielded.isDone() ? Cause.YIELD : null;
    }

    /** Feeds the policy, and returns its first action. It may return NONE after a wait. */
    private Action nextAction() {
        // Whatever has made the work end is visible after this read, and must reach the policy first.
        boolean hasEnded = running.hasEnded();
        long now = Clock.now();
        Action action = feedCancellations(now);
        if (action != Action.NONE) {
            return action;
        } else if (hasEnded) {
            Throwable failure = failure();
            WorkEnd result = failure == null ? WorkEnd.OK : failure instanceof Error ? WorkEnd.FATAL : WorkEnd.ERROR;
            // Even an interrupt may have ended a wait for threads that still work, so no exception is a clean end.
            // Neither is a return after the second interrupt, which has cut the cleanup short.
            return policy.onEnd(result, thrown == null && !isInterruptedAgain);
        }
        action = policy.onTimer(now);
        if (action == Action.NONE) {
            long remaining = lease.hold.remaining(now);
            signals.await(Math.min(policy.timer() - now, remaining == 0 ? Long.MAX_VALUE : remaining));
        }
        return action;
    }

    private Action feedCancellations(long now) {
        Hold hold = lease.hold;
        boolean hasLeaseEnded = hold.remaining(now) == 0;
        Action action = signals.isShuttingDown() ? policy.onShutdown(now) : Action.NONE;
        if (action == Action.NONE && hasLeaseEnded) {
            action = policy.onLoss(now, hold.untilSuccessor(now));
        }
        if (action == Action.NONE && signals.stepDowns() != earlierStepDowns) {
            action = policy.onUnhealthy(now);
        }
        return action == Action.NONE && hold.yielded.isDone() ? policy.onYield() : action;
    }

    private void carryOut(Action action) {
        if (action == Action.CANCEL) {
            cancelledAt = Clock.now();
            term.refresh();
            Threads.startOrRun(firstInterrupt);
        } else if (action == Action.ABORT && Clock.now() - cancelledAt >= lease.hold.terms.stopBefore() / 2) {
            // After a pause the abort follows the cancellation at once, when it would only disturb the cleanup.
            isInterruptedAgain = true;
            Threads.startOrRun(secondInterrupt);
            warnOfAbort();
        }
    }

    /** The logger may block, and the lease must be given up on time. */
    private void warnOfAbort() {
        try {
            Threads.tryStart(() -> Log.warn("the work of the election " + Json.write(lease.name()) + " with token "
                    + lease.token() + " was cancelled, but has not stopped; interrupting it again"));
        } catch (OutOfMemoryError full) {
            // Supervision matters more than this warning.
        }
    }

    private void endTerm() {
        lease.hold.report.stopReason = policy.reason();
        lease.hold.report.hasFinished = hasReturned;
        if (policy.then() == Then.STILL_RUNNING) {
            running.giveUp();
        } else if (!policy.releases()) {
            boolean wasHeld = lease.hold.remaining(Clock.now()) > 0;
            if (policy.reason() == TermPolicy.Reason.NONE && thrown instanceof Exception) {
                lease.noteException(thrown);
            }
            lease.expire();
            lease.hold.report.isDueWithoutRelease = !(thrown instanceof OutOfMemoryError);
            if (policy.reason() == TermPolicy.Reason.NONE && thrown != null) {
                lease.hold.report.failure = thrown.getClass();
            }
            if (wasHeld && thrown instanceof InterruptedException) {
                Log.warn("the work of the election " + Json.write(lease.name()) + " threw InterruptedException, so its"
                        + " lease expires; for a quick handover, catch it and return when all work has stopped");
            }
        } else if (hasReturned) {
            lease.noteSuccess();
        }
        lease.closeUnchecked();
    }
}
