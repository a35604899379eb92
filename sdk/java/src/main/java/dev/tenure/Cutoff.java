package dev.tenure;

import java.io.Closeable;
import java.io.IOException;
import java.util.concurrent.Future;

/** Ends the waits of a connection, at a deadline or from another thread, by closing what it waits on. */
class Cutoff {
    static final Timer TIMER = new Timer();

    private Closeable guarded;
    private Future<?> expiry;
    private volatile boolean isClosed;

    /** Runs a task, which must not block, after some nanoseconds. */
    static Future<?> after(long delay, Runnable task) {
        return TIMER.schedule(task, delay);
    }

    static void closeQuietly(Closeable resource) {
        try {
            resource.close();
        } catch (IOException failure) {
            // Nothing is read from it or written to it again.
        }
    }

    /** Names what is closed from now on. It is closed at once if that has happened. */
    synchronized void guard(Closeable resource) {
        guarded = resource;
        if (isClosed) {
            close();
        }
    }

    synchronized void expireIn(long delay) {
        cancelExpiry();
        expiry = isClosed ? null : after(delay, this::close);
    }

    synchronized void cancelExpiry() {
        if (expiry != null) {
            expiry.cancel(false);
        }
    }

    /** This never waits, as the orderly end of TLS might. */
    synchronized void close() {
        isClosed = true;
        if (guarded != null) {
            closeQuietly(guarded);
        }
        cancelExpiry();
    }

    boolean isClosed() {
        return isClosed;
    }
}
