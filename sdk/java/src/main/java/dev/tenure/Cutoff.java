package dev.tenure;

import java.io.Closeable;
import java.io.IOException;
import java.util.concurrent.Future;

/** Ends the waits of an attempt, at a deadline or from another thread, by closing what the attempt waits on. */
final class Cutoff {
    static final Timer TIMER = new Timer();

    private Closeable guarded;
    private boolean cut;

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

    /** Names what a cut closes from now on, which may be null. It is closed at once if the cut has happened. */
    synchronized void guard(Closeable resource) {
        guarded = resource;
        if (cut) {
            cut();
        }
    }

    synchronized void cut() {
        cut = true;
        if (guarded != null) {
            closeQuietly(guarded);
        }
    }

    synchronized boolean isCut() {
        return cut;
    }
}
