package dev.tenure;

import java.util.ArrayList;
import java.util.Comparator;
import java.util.IdentityHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;

/** One attempt to acquire several leases. Unless it gets all of them, it gives up what it has. */
final class AcquireAll {
    /** The order that all SDKs share, so that their callers cannot deadlock with each other. */
    private static final Comparator<Acquire> ORDER =
            Comparator.comparing((Acquire request) -> request.client().namespace).thenComparing(Acquire::name);

    private final Map<Acquire, Lease> held = new IdentityHashMap<>();
    /** A future that completes when one of the leases is lost or asked to yield. */
    private final CompletableFuture<Void> broken = new CompletableFuture<>();
    private final List<CompletableFuture<Void>> releases = new ArrayList<>();

    private AcquireAll() {}

    /** Returns the leases in the order of the requests, or nothing after the wait. */
    static Optional<List<Lease>> run(List<LeaseBuilder> builders, long wait) throws InterruptedException {
        List<Acquire> requests = builders.stream().map(builder -> builder.prepare()).toList();
        List<Acquire> sorted = requests.stream().sorted(ORDER).toList();
        if (sorted.isEmpty()) {
            throw TenureException.misuse("the list of requests is empty: name at least one lease");
        }
        for (int at = 1; at < sorted.size(); at++) {
            if (ORDER.compare(sorted.get(at - 1), sorted.get(at)) == 0) {
                throw TenureException.misuse("the name " + Json.write(sorted.get(at).name())
                        + " occurs twice among the requests: leave one out");
            }
        }
        long begun = Clock.now();
        do {
            var round = new AcquireAll();
            boolean hasAll = false;
            try {
                hasAll = round.acquire(sorted, begun, wait);
            } finally {
                if (!hasAll) {
                    round.giveUp();
                }
            }
            if (hasAll) {
                return Optional.of(requests.stream().map(round.held::get).toList());
            }
        } while (Clock.now() - begun < wait);
        return Optional.empty();
    }

    private boolean acquire(List<Acquire> sorted, long begun, long wait) throws InterruptedException {
        try {
            for (Acquire request : sorted) {
                long left = Math.max(wait - (Clock.now() - begun), 0);
                Optional<Lease> lease = request.run(left, broken, releases::add);
                if (lease.isEmpty()) {
                    return false;
                }
                held.put(request, lease.get());
                lease.get().lost().thenRun(() -> broken.complete(null));
                lease.get().yieldRequested().thenRun(() -> broken.complete(null));
            }
        } catch (TenureException failure) {
            // An abandoned call fails like one of a closed client. If the client is closed, the next round tells that.
            if (broken.isDone() && failure.kind() == TenureException.Kind.MISUSE) {
                return false;
            }
            throw failure;
        }
        return held.values().stream().allMatch(lease -> !lease.remaining().isZero() && lease.yieldIn().isEmpty());
    }

    /** Waits for the releases for a short time. They go on afterwards, and the closing of their client waits. */
    private void giveUp() {
        held.values().forEach(lease -> lease.hold.report.isReceived = false);
        held.values().forEach(lease -> releases.add(lease.releaseInBackground()));
        try {
            CompletableFuture.allOf(releases.toArray(CompletableFuture<?>[]::new))
                    .get(Lease.RELEASE_GRACE, TimeUnit.NANOSECONDS);
        } catch (InterruptedException postponed) {
            Thread.currentThread().interrupt();
        } catch (ExecutionException | TimeoutException unconfirmed) {
            // A place or a grant that is not released runs out by itself.
        }
    }
}
