package dev.tenure;

import java.util.List;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;

/**
 * Runs tasks although the process may be at its limit of threads. While any client has holds, a reserve of threads
 * stands by for their renewals and for telling of their loss.
 */
final class Threads {
    interface Loop {
        void run() throws InterruptedException;
    }

    /** The reserve for a renewal and its two hedges. */
    static final ThreadPoolExecutor RENEWALS = reserve(3);
    /** The reserve for the futures of the program, whose actions may block. */
    static final ThreadPoolExecutor NOTICES = reserve(1);
    private static final List<ThreadPoolExecutor> RESERVES = List.of(RENEWALS, NOTICES);
    private static int users;

    private Threads() {}

    private static ThreadPoolExecutor reserve(int size) {
        return new ThreadPoolExecutor(size, size, 5, TimeUnit.SECONDS, new LinkedBlockingQueue<>(), Transport::daemon);
    }

    /** Starts a task with the reserve standing by until it has ended, and tells whether there were threads for that. */
    static boolean tryStartWithReserve(Runnable task) {
        Runnable guarded = () -> {
            try {
                task.run();
            } finally {
                releaseReserve();
            }
        };
        boolean started = retainReserve() && tryStart(guarded);
        if (!started) {
            releaseReserve();
        }
        return started;
    }

    private static synchronized boolean retainReserve() {
        users++;
        try {
            for (ThreadPoolExecutor reserve : RESERVES) {
                reserve.allowCoreThreadTimeOut(false);
                reserve.prestartAllCoreThreads();
            }
            Cutoff.TIMER.reserve(true);
            return true;
        } catch (OutOfMemoryError noThread) {
            return false;
        }
    }

    private static synchronized void releaseReserve() {
        if (--users == 0) {
            Cutoff.TIMER.reserve(false);
            RESERVES.forEach(reserve -> reserve.allowCoreThreadTimeOut(true));
        }
    }

    /** Starts a task on a thread of its own, and tells whether there was one. */
    static boolean tryStart(Runnable task) {
        try {
            Transport.THREADS.execute(task);
            return true;
        } catch (OutOfMemoryError noThread) {
            return false;
        }
    }

    /** Runs a task on a thread of its own, or else on this one. */
    static void startOrRun(Runnable task) {
        if (!tryStart(task)) {
            task.run();
        }
    }

    /** Runs a task on a thread of its own, or else on a reserve, and tells whether it has its own. */
    static boolean start(ThreadPoolExecutor reserve, Runnable task) {
        boolean hasOwn = tryStart(task);
        if (!hasOwn) {
            reserve.execute(task);
        }
        return hasOwn;
    }

    /** Returns a daemon thread that runs a loop until it returns, and restarts it after an interrupt or a full heap. */
    static Thread repeating(Loop loop) {
        return Transport.daemon(() -> {
            while (true) {
                try {
                    loop.run();
                    return;
                } catch (InterruptedException | OutOfMemoryError disturbed) {
                    Waits.pause(Waits.AFTER_ERROR);
                }
            }
        });
    }
}
