package dev.tenure;

import static dev.tenure.ReplicaTests.LONG;
import static dev.tenure.ReplicaTests.URLS;
import static dev.tenure.ReplicaTests.connect;
import static dev.tenure.Runner.equal;
import static dev.tenure.Runner.fails;
import static dev.tenure.Runner.spawn;

import java.net.InetAddress;
import java.net.ServerSocket;
import java.time.Instant;
import java.util.List;
import java.util.OptionalInt;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;

/** Checks that a holder keeps its lease and learns of its loss, also in a process that is at its limits. */
final class LossTests {
    public static void aYieldAndALossCanBePolled() throws Exception {
        Client client = connect(URLS);
        Lease lease = client.lease("polled").duration(LONG).acquire();
        equal(lease.yieldRequested().isDone(), false);
        client.requestYield("polled");
        lease.publish(new byte[0]);
        equal(List.of(lease.yieldRequested().isDone(), lease.lost().isDone()), List.of(true, false));
        client.revoke("polled", lease.token());
        fails(LeaseLostException.class, () -> lease.publish(new byte[0]));
        equal(lease.lost().getNow(null).reason(), "REVOKED");
    }

    public static void theExceptionOfARunAfterItsLossIsThatLoss() throws Exception {
        Client client = connect(URLS);
        var wrapper = new IllegalStateException();
        var job = client.lease("lost-run").duration(LONG);
        var lost = fails(LeaseLostException.class, () -> job.runOnce(Instant.ofEpochSecond(1), run -> {
            client.revoke("lost-run", run.token());
            fails(LeaseLostException.class, () -> run.publish(new byte[0]));
            throw wrapper;
        }));
        equal(List.of(lost.reason(), List.of(lost.getSuppressed())), List.of("REVOKED", List.of(wrapper)));
    }

    public static void aSavedFutureReadsTheClock() throws Exception {
        Acquire request = connect(URLS).lease("saved").prepare();
        // No keeper has these holds, so no timer can end them.
        var futures = List.of(1, 2, 3).stream()
                .map(token -> new Hold(token, request.terms(), Clock.now(), Clock.SECOND))
                .map(hold -> new Lease(request, OptionalInt.empty(), hold, null).lost()).toList();
        var action = futures.get(0).thenApply(LeaseLostException::reason);
        Thread.sleep(1000);
        equal(futures.get(0).isDone(), true);
        equal(futures.get(1).getNow(null).reason(), "NOT_RENEWED");
        equal(futures.get(2).get(0, TimeUnit.SECONDS).reason(), "NOT_RENEWED");
        equal(action.get(1, TimeUnit.MINUTES), "NOT_RENEWED");
    }

    public static void aRunThatThrowsLeavesItsLeaseToExpire() throws Exception {
        Client client = connect(URLS);
        var job = client.lease("expiring").duration(LONG);
        job.runOnce(Instant.ofEpochSecond(1), Lease::check);
        equal(client.get("expiring").orElseThrow().state(), "FREE");
        var given = new CompletableFuture<Lease>();
        fails(IllegalStateException.class, () -> job.runOnce(Instant.ofEpochSecond(2), run -> {
            given.complete(run);
            throw new IllegalStateException();
        }));
        equal(given.getNow(null).lost().getNow(null).reason(), "WORK_FAILED");
        equal(client.get("expiring").orElseThrow().state(), "HELD");
    }

    public static void aPublicationEndsWithItsHold() throws Exception {
        Client client = connect(URLS);
        Lease lease = client.lease("publication").duration(LONG).acquire();
        try (var silent = new ServerSocket(0, 50, InetAddress.getByName("127.0.0.1"))) {
            Url url = Url.parse("127.0.0.1:" + silent.getLocalPort(), false).orElseThrow();
            var endpoint = new Endpoint(client.transport, url);
            client.transport.order.add(endpoint);
            client.transport.follow(endpoint);
            var publication = spawn(() -> {
                lease.publish(new byte[0]);
                return null;
            });
            try (var connection = silent.accept()) {
                equal(connection.getInputStream().read(), (int) 'P');
                lease.hold.ended.complete("REVOKED");
                var failure = fails(ExecutionException.class, publication::get).getCause();
                equal(((LeaseLostException) failure).reason(), "REVOKED");
                // An attempt that had waited for its timeout would have made the client leave.
                equal(client.transport.current(), endpoint);
            }
        }
    }

    public static void aJobWithoutThreadsRenewsAndIsToldOfItsLoss() throws Exception {
        equal(starved("threads"), List.of("kept", "REVOKED"));
    }

    public static void renewalsGoOnWhileWaitersLackDescriptors() throws Exception {
        equal(starved("descriptors"), List.of("kept", "RELEASED"));
    }

    private static List<String> starved(String resource) throws Exception {
        Process java = new ProcessBuilder("java", "-XX:TieredStopAtLevel=1", "-Xlog:disable", "-Xss" + Starved.STACK,
                "-cp", System.getProperty("java.class.path"), Starved.class.getName(), resource)
                .redirectError(ProcessBuilder.Redirect.INHERIT).start();
        Runner.CLEANUPS.push(java::destroy);
        return java.inputReader().lines().toList();
    }
}
