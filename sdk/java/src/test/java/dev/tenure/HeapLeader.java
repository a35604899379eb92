package dev.tenure;

import java.time.Duration;
import java.time.Instant;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.locks.LockSupport;

/** A holder whose heap stays full for longer than its lease. The argument names the call: "once" or "until". */
final class HeapLeader {
    private static final Duration DURATION = Duration.ofSeconds(3);
    private static volatile boolean isWorking;

    private HeapLeader() {}

    public static void main(String[] args) throws Exception {
        Client client = Client.builder().build();
        LeaseBuilder request = client.lease("heap-" + args[0]).duration(DURATION);
        var notified = new CompletableFuture<Void>();
        Runner.spawn(() -> {
            if (args[0].equals("once")) {
                request.runOnce(Instant.ofEpochSecond(1), lease -> {
                    lease.lost().thenRun(() -> notified.complete(null));
                    work();
                });
            } else {
                request.election().onStopped(() -> notified.complete(null)).runUntil(notified, term -> work());
            }
            return null;
        });
        while (!isWorking) {
            Thread.sleep(10);
        }
        Thread.sleep(100);
        FullHeap.fill(DURATION.toMillis() + 4000);
        boolean hasStoppedOnFullHeap = !isWorking;
        FullHeap.free();
        System.out.println(hasStoppedOnFullHeap ? "stopped" : "still working");
        notified.get();
        try (Lease later = client.lease("heap-later-" + args[0]).duration(DURATION).acquire()) {
            Thread.sleep(DURATION.toMillis());
            later.check();
            System.out.println("renewed");
        }
    }

    private static void work() {
        while (!Thread.currentThread().isInterrupted()) {
            LockSupport.parkNanos(10 * Clock.MILLISECOND);
            isWorking = true;
        }
        isWorking = false;
    }
}
