package dev.tenure;

/**
 * Runs an election in the background, from {@link #start} until {@link #close}. It is made by {@link Election#elector}.
 *
 * <p>It supervises each term as {@link Election#runUntil} does. Where that call would return or throw before a
 * shutdown, the elector logs why, pauses for 2/15 of the duration (at least 1 s), and campaigns again. It does not
 * campaign while stuck work runs. Closing the client also ends it.
 *
 * <p>A started elector keeps the JVM alive, so {@code main} may return. The work runs on a daemon thread, so stuck work
 * does not keep the JVM alive after {@code close}.
 */
public final class Elector implements AutoCloseable {
    private final ElectionRun run;
    private final Thread thread = new Thread(this::supervise, "tenure-elector");
    private boolean isUsed;

    Elector(ElectionRun run) {
        this.run = run;
        thread.setDaemon(false);
    }

    /**
     * Starts to campaign, and returns at once.
     *
     * @throws TenureException of the kind MISUSE if this elector was started or closed, or its election is running
     */
    public synchronized void start() {
        if (isUsed) {
            throw TenureException.misuse("this elector was already started or closed: create a new one");
        }
        run.begin();
        try {
            thread.start();
        } catch (OutOfMemoryError noThread) {
            run.end();
            throw noThread;
        }
        isUsed = true;
    }

    /**
     * Cancels the work, and waits until it has ended and the lease is released. It waits at most for the duration plus
     * the request timeout plus 1 s, also on an interrupted thread. The work itself may call it, and then does not
     * wait. A repeat is harmless.
     */
    @Override
    public void close() {
        synchronized (this) {
            isUsed = true;
        }
        run.signals.requestShutdown();
        if (!run.dependsOn(Thread.currentThread())
                && !Waits.until(() -> !thread.isAlive(), Clock.now() + run.maxShutdownTime())) {
            Log.warn("the elector of " + run.name() + " was closed, but has not stopped in time");
        }
    }

    private void supervise() {
        try {
            Throwable failure = run.run(true);
            if (failure != null) {
                Log.warn("the elector of " + run.name() + " failed during its shutdown", failure);
            }
        } finally {
            run.end();
        }
    }
}
