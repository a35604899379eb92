package dev.tenure;

import static dev.tenure.Runner.equal;
import static dev.tenure.Runner.fails;
import static dev.tenure.Support.background;
import static dev.tenure.Support.eventually;

import java.time.Duration;
import java.util.HashSet;
import java.util.List;
import java.util.concurrent.Future;
import java.util.stream.Stream;

/** Checks that retries and hedges cost a slow cluster no more handshakes than they must. */
final class OverloadTests {
    private OverloadTests() {}

    public static void aSlowHandshakeOutlivesItsAttempt() throws Exception {
        for (int replicas : List.of(1, 3)) {
            var cluster = new MockCluster(replicas, 10);
            // The first handshake of a JVM is slow by itself.
            new MockCluster(1, 30).client.get("a");
            cluster.handshakeDelayMillis = 4000;
            cluster.client.get("a");
            Thread.sleep(2000);
            equal(List.of(cluster.handshakes.get(), cluster.open.get(), cluster.count("a")), List.of(2, 1, 1));
        }
    }

    public static void aStandbySurvivesAHedgeThatLoses() throws Exception {
        var cluster = new MockCluster(2, 10);
        Lease lease = hold(cluster);
        eventually(() -> cluster.count("livez") == 1);
        cluster.client.transport.order.postponeSearch();
        int before = cluster.count("renew");
        cluster.renewalDelayMillis = 2300;
        eventually(() -> cluster.count("renew") >= before + 2);
        Thread.sleep(100);
        cluster.renewalDelayMillis = 0;
        eventually(() -> cluster.count("livez") == 2);
        lease.check();
        equal(List.of(cluster.handshakes.get(), cluster.open.get()), List.of(2, 2));
    }

    public static void aNodeThatReturnsWaitsForASlowGrant() throws Exception {
        var cluster = new MockCluster(2, 6);
        cluster.renewalDelayMillis = 60_000;
        try (Heartbeat heartbeat = cluster.client.heartbeat("a").duration(Duration.ofSeconds(6)).start()) {
            eventually(() -> heartbeat.status().state() == Heartbeat.State.BEATING);
            int before = cluster.count("acquire");
            cluster.grantDelayMillis = 2500;
            eventually(() -> cluster.count("acquire") > before);
            cluster.renewalDelayMillis = 0;
            eventually(() -> heartbeat.status().state() == Heartbeat.State.BEATING);
            equal(cluster.count("acquire"), before + 1);
        }
    }

    public static void aRejectedHedgeDoesNotEndAClaim() throws Exception {
        var cluster = new MockCluster(2, 10);
        cluster.client.get("a");
        cluster.rejectsHedges = true;
        cluster.renewalDelayMillis = 3000;
        Renewal.claim(cluster.client.lease("a").prepare(), List.of(1L), Clock.now() + 60 * Clock.SECOND, () -> {});
        equal(cluster.count("renew") > 1, true);
    }

    public static void anOverloadedClusterGetsFewerRenewalsNoHedgeAndNoStandby() throws Exception {
        var cluster = new MockCluster(3, 10);
        cluster.isOverloaded = true;
        cluster.renewalDelayMillis = 800;
        Lease lease = hold(cluster);
        Thread.sleep(11_000);
        // The first renewal comes after 0.8 s, and each other one after at least 2 s.
        equal(cluster.count("renew") <= 7, true);
        cluster.renewalDelayMillis = 6000;
        equal(lease.lost().get().getCause().getMessage().contains(Attempt.SILENT), true);
        equal(cluster.handshakes.get(), 1);
    }

    public static void parkedConnectionsAreBoundedAndClosedWithTheClient() throws Exception {
        var cluster = new MockCluster(3, 6);
        Runner.Action call = () -> fails(TenureException.class, () -> cluster.client.get("silent"));
        for (Future<Void> each : Stream.generate(() -> background(call)).limit(3).toList()) {
            each.get();
        }
        Thread.sleep(2000);
        equal(List.of(cluster.count("silent") > 4, cluster.open.get()), List.of(true, 4));
        cluster.client.close();
        Thread.sleep(2000);
        equal(cluster.open.get(), 0);
    }

    public static void anInterruptedCallClosesItsConnection() throws Exception {
        var cluster = new MockCluster(1, 10);
        Future<Void> call = background(() -> cluster.client.get("silent"));
        eventually(() -> cluster.count("silent") == 1);
        call.cancel(true);
        Thread.sleep(2000);
        equal(cluster.open.get(), 0);
    }

    public static void aProxyWithoutARouteIsTransientOnceAReplicaHasServed() throws Exception {
        var cluster = new MockCluster(1, 6);
        Client client = cluster.client;
        cluster.hasNoRoute = true;
        equal(Mismatch.adviceOf(fails(TenureException.class, () -> client.get("a"))), Mismatch.WRONG_PORT);
        equal(cluster.count("a"), 1);
        cluster.hasNoRoute = false;
        client.get("a");

        cluster.hasNoRoute = true;
        TenureException failure = fails(TenureException.class, () -> client.get("a"));
        equal(List.of(failure.isTemporary(), Mismatch.adviceOf(failure)), List.of(true, ""));
        Future<Void> watch = background(client.watch(Selection.named("a"))::next);
        Future<Void> wait = background(client.lease("a")::acquire);
        eventually(() -> cluster.count("watch") > 3 && cluster.count("acquire") > 3);
        cluster.hasNoRoute = false;
        watch.get();
        wait.get();
    }

    public static void theFirstCallGoesToARandomReplica() {
        var first = new HashSet<Integer>();
        for (int count = 0; count < 64; count++) {
            first.add(Client.builder().urls("127.0.0.1:1,127.0.0.1:2").build().transport.order.current().url.port());
        }
        equal(first.size(), 2);
    }

    /** Returns a lease that is renewed every 0.8 s, hedged after 2.05 s and 3.1 s, and lost after 4.1 s. */
    private static Lease hold(MockCluster cluster) throws InterruptedException {
        var request = cluster.client.lease("a").duration(Duration.ofSeconds(6)).stopBefore(Duration.ofMillis(500));
        return request.tryAcquire().orElseThrow();
    }
}
