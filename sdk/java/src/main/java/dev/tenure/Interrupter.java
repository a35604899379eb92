package dev.tenure;

/** Interrupts the work under a lease at its loss or yield, and never the code that runs on its thread afterwards. */
final class Interrupter implements AutoCloseable {
    private Thread worker = Thread.currentThread();
    private boolean fired;

    private Interrupter() {}

    /** Runs work on this thread. What it throws after a loss or a yield is thrown as a LeaseLostException. */
    static <E extends Exception> void run(Lease lease, Election.Work<E> work) throws E, InterruptedException {
        try (var interrupter = new Interrupter()) {
            // An interrupt closes the channel that the work waits on, which may take time that the keeper lacks.
            Runnable stop = () -> Threads.startOrRun(interrupter::interrupt);
            lease.hold.ended.thenRun(stop);
            lease.hold.yielded.thenRun(stop);
            lease.check();
            lease.perform(work);
        } catch (InterruptedException interrupted) {
            lease.checkWanted();
            throw interrupted;
        } catch (Exception | Error failure) {
            lease.noteException(failure);
            if (failure instanceof Exception && !(failure instanceof LeaseLostException)) {
                throwLoss(lease, failure);
            }
            throw failure;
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
        worker = null;
        if (fired) {
            Thread.interrupted();
        }
    }
}
