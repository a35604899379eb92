package dev.tenure;

import java.time.Duration;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.Optional;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;

/** The way to one run of a job, whose request has a due time. */
record Once(Acquire request, boolean atMostOnce) {
    /** Ends a request whose due time is completed. */
    static final class AlreadyDone extends RuntimeException {
        private static final long serialVersionUID = 1;
    }

    private static final Instant YEAR_10000 = Instant.parse("+10000-01-01T00:00:00Z");

    /** Returns a checked due time in whole seconds. */
    static Instant dueTime(Instant due) {
        if (due == null || due.getEpochSecond() < 1 || !due.isBefore(YEAR_10000)) {
            throw TenureException.misuse(
                    "due is " + due + ", but must be the time for which the run is scheduled, after 1970");
        }
        return due.truncatedTo(ChronoUnit.SECONDS);
    }

    /** Returns the run, or nothing if it is done. */
    Optional<Lease> begin(Duration wait) throws InterruptedException, TimeoutException {
        Lease run;
        try {
            run = request.run(Math.max(TimeUnit.NANOSECONDS.convert(wait), 0)).orElseThrow(() -> new TimeoutException(
                    "somebody else holds " + request.name() + ", and has not completed " + request.dueTime()));
        } catch (AlreadyDone done) {
            return Optional.empty();
        }
        try {
            if (atMostOnce) {
                run.complete(null);
            }
            return Optional.of(run);
        } catch (RuntimeException | InterruptedException failure) {
            run.hold.report.isReceived = false;
            run.releaseInBackground();
            throw failure;
        }
    }

    /** Does the work of a run, completes the run unless the work fails, and releases it. */
    static <E extends Exception> void perform(Lease run, Election.Work<E> work, boolean atMostOnce)
            throws E, InterruptedException {
        try (run) {
            try {
                Interrupter.run(run, work);
            } catch (Exception | Error failure) {
                // A run that nobody repeats must still name the next one.
                if (atMostOnce) {
                    run.sendNextDue();
                }
                throw failure;
            }
            run.checkNotCutShort();
            // The work is done, so an interrupt that it has left must not cause a second run.
            boolean interrupted = Thread.interrupted();
            try {
                run.complete();
            } finally {
                if (interrupted) {
                    Thread.currentThread().interrupt();
                }
            }
        }
    }
}
