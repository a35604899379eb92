package dev.tenure;

import java.time.Duration;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;

/** Runs a candidate's health check repeatedly, one check at a time, and reports the results to its run. */
final class HealthMonitor implements AutoCloseable {
    private static final String NO_RESOURCES = "there is no memory or thread to run it";

    private final String name;
    private final RunSettings settings;
    private final RunSignals signals;
    private final Candidacy candidacy;
    private final Thread thread = Threads.repeating(this::run);
    private volatile boolean isClosed;
    private long failures;

    HealthMonitor(String name, RunSettings settings, RunSignals signals, Candidacy candidacy) {
        this.name = Json.write(name);
        this.settings = settings;
        this.signals = signals;
        this.candidacy = candidacy;
    }

    void start() {
        if (settings.healthCheck != null) {
            thread.start();
        }
    }

    @Override
    public void close() {
        isClosed = true;
        thread.interrupt();
    }

    private void run() throws InterruptedException {
        while (!isClosed) {
            report(checkOrExplain());
            TimeUnit.NANOSECONDS.sleep(settings.checkInterval);
        }
    }

    private String checkOrExplain() throws InterruptedException {
        try {
            return check();
        } catch (OutOfMemoryError full) {
            return NO_RESOURCES;
        }
    }

    /** Returns why the check has failed, or null if it has passed. */
    private String check() throws InterruptedException {
        Thread previous = candidacy.checkThread;
        if (previous != null && previous.isAlive()) {
            return "the previous check is still running";
        }
        var task = new FutureTask<>(settings.healthCheck::isHealthy);
        Thread checker = Transport.daemon(task);
        Runnable interrupt = checker::interrupt;
        candidacy.checkThread = checker;
        checker.start();
        try {
            return task.get(settings.checkTimeout, TimeUnit.NANOSECONDS) ? null : "it returned false";
        } catch (ExecutionException failed) {
            return "it threw " + Json.write(String.valueOf(failed.getCause()));
        } catch (TimeoutException late) {
            return "it took longer than " + Duration.ofNanos(settings.checkTimeout).toMillis() + " ms";
        } finally {
            if (task.isDone()) {
                candidacy.checkThread = null;
            } else {
                // An interrupt can block while it closes a channel.
                Threads.startOrRun(interrupt);
            }
        }
    }

    private void report(String problem) {
        boolean hasRecovered = problem == null && failures > 0;
        failures = problem == null ? 0 : failures + 1;
        signals.reportHealth(problem == null, failures >= settings.checkFailures);
        if (failures == 1) {
            Log.warn("the health check of the election " + name + " failed: " + problem);
        } else if (hasRecovered) {
            Log.info("the health check of the election " + name + " passes again");
        }
    }
}
