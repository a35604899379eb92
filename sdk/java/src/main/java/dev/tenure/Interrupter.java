package dev.tenure;

/** Interrupts the work under a lease at its loss or yield, and never the code that runs on its thread afterwards. */
final class Interrupter implements AutoCloseable {
    private Thread worker = Thread.currentThread();
    private boolean fired;

    private Interrupter() {}

    /** Runs work on this thread. If a loss or a yield interrupts it, that is thrown as a LeaseLostException. */
    static <E extends Exception> void run(Lease lease, Election.Work<E> work) throws E, InterruptedException {
        try (var interrupter = new Interrupter()) {
            lease.lost().thenRun(interrupter::interrupt);
            lease.yieldRequested().thenRun(interrupter::interrupt);
            work.run(lease);
        } catch (InterruptedException interrupted) {
            lease.checkWanted();
            throw interrupted;
        } catch (Exception | Error failure) {
            lease.noteException(failure);
            throw failure;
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
