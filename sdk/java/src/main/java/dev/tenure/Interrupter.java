package dev.tenure;

import java.util.concurrent.atomic.AtomicInteger;

/** Interrupts the work under a lease at its loss or yield, and never the code that runs on its thread afterwards. */
final class Interrupter implements AutoCloseable {
    private final Hold hold;
    private final Runnable interruption = this::interruptIfDue;
    /** The number of events, of the loss and the yield, for which the work was interrupted. */
    private final AtomicInteger delivered = new AtomicInteger();
    private final Watchdog watchdog;
    private Thread worker = Thread.currentThread();
    private boolean fired;

    private Interrupter(Hold hold) {
        this.hold = hold;
        watchdog = new Watchdog(hold, interruption);
    }

    /** Runs work on this thread. What it throws after a loss or a yield is thrown as a LeaseLostException. */
    static <E extends Exception> void run(Lease lease, Election.Work<E> work) throws E, InterruptedException {
        RunningWork running = lease.beginWork(Thread.currentThread());
        try (var interrupter = new Interrupter(lease.hold)) {
            lease.interrupter = interrupter;
            interrupter.watchdog.arm();
            lease.hold.ended.thenRun(interrupter::deliver);
            lease.hold.yielded.thenRun(interrupter::deliver);
            lease.check();
            lease.perform(work);
            lease.hold.report.hasFinished = true;
        } catch (InterruptedException interrupted) {
            lease.checkWanted();
            lease.hold.report.isShuttingDown = true;
            throw interrupted;
        } catch (Exception | Error failure) {
            lease.noteException(failure);
            if (failure instanceof Exception && !(failure instanceof LeaseLostException)) {
                throwLoss(lease, failure);
            }
            throw failure;
        } finally {
            // The interrupter has cleared its own interrupt by now.
            if (Thread.currentThread().isInterrupted()) {
                lease.hold.report.isShuttingDown = true;
            }
            running.end();
        }
    }

    /** Starts an interrupt if one is due, and returns true if none is. The keeper repeats this until it is true. */
    boolean deliver() {
        if (delivered.get() >= events()) {
            return true;
        }
        // An interrupt closes the channel that the work waits on, which may take time that the keeper lacks.
        Threads.startOrRun(interruption);
        return false;
    }

    private int events() {
        return (hold.isOver() ? 1 : 0) + (hold.yielded.isDone() ? 1 : 0);
    }

    private void interruptIfDue() {
        int before = delivered.get();
        int events = events();
        if (before < events && delivered.compareAndSet(before, events)) {
            interrupt();
        }
    }

    /** Throws the loss or the yield that came before a failure, unless the program has released the lease. */
    private static void throwLoss(Lease lease, Throwable failure) {
        try {
            lease.checkWanted();
        } catch (LeaseLostException loss) {
            if (!loss.reason().equals("RELEASED")) {
                loss.addSuppressed(failure);
                throw loss;
            }
        }
    }

    private synchronized void interrupt() {
        if (worker != null && !worker.isInterrupted()) {
            fired = true;
            worker.interrupt();
        }
    }

    @Override
    public synchronized void close() {
        watchdog.disarm();
        worker = null;
        if (fired) {
            Thread.interrupted();
        }
    }
}
