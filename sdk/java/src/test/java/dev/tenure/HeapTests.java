package dev.tenure;

import static dev.tenure.Runner.equal;

import java.time.Instant;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;

/** Checks that work is interrupted while the heap is still full, and that the client recovers. */
final class HeapTests {
    private HeapTests() {}

    public static void runOnceSurvivesAFullHeap() throws Exception {
        equal(output("once"), List.of("stopped", "renewed"));
    }

    public static void runUntilSurvivesAFullHeap() throws Exception {
        equal(output("until"), List.of("stopped", "renewed"));
    }

    public static void runOnceIsInterruptedWhileOtherThreadsWaitForMemory() throws Exception {
        Client client = Support.client();
        var wasInterrupted = new CompletableFuture<Boolean>();
        LeaseBuilder job = client.lease("heap-stalled-run").duration(Support.SHORT);
        Runner.fails(LeaseLostException.class, () -> job.runOnce(Instant.ofEpochSecond(1), lease -> {
            wasInterrupted.complete(isInterruptedDuringStall(client, lease));
            lease.check();
        }));
        equal(wasInterrupted.get(), true);
    }

    public static void runUntilIsInterruptedWhileOtherThreadsWaitForMemory() throws Exception {
        Client client = Support.client();
        var wasInterrupted = new CompletableFuture<Boolean>();
        var shutdown = new CompletableFuture<Void>();
        var leaseOfTerm = Term.class.getDeclaredField("lease");
        leaseOfTerm.setAccessible(true);
        Election election = client.lease("heap-stalled-until").duration(Support.SHORT).election();
        var call = Support.runUntil(election, shutdown, term -> {
            boolean isInterrupted = isInterruptedDuringStall(client, (Lease) leaseOfTerm.get(term));
            wasInterrupted.complete(isInterrupted && term.cancellationCause().orElseThrow() == Term.Cause.LOST);
            shutdown.complete(null);
        });
        call.get(60, TimeUnit.SECONDS);
        equal(wasInterrupted.get(), true);
    }

    /**
     * Holds the monitors that a thread of the SDK keeps while it waits for memory, and waits for an interrupt. Returns
     * whether that has come, and not before the loss.
     */
    private static boolean isInterruptedDuringStall(Client client, Lease lease) {
        synchronized (client.keeper) {
            synchronized (lease.hold) {
                try {
                    Thread.sleep(5 * Support.SHORT.toMillis());
                    return false;
                } catch (InterruptedException interrupted) {
                    Thread.currentThread().interrupt();
                    return lease.remaining().isZero();
                }
            }
        }
    }

    private static List<String> output(String call) throws Exception {
        return Support.start(Support.java("-Xmx16m", HeapLeader.class.getName(), call)).inputReader().lines().toList();
    }
}
