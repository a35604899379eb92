package dev.tenure;

import static dev.tenure.ReplicaTests.LONG;
import static dev.tenure.Runner.equal;
import static dev.tenure.Runner.fails;
import static dev.tenure.Support.BREAKS_LOGGER;
import static dev.tenure.Support.MEDIUM;
import static dev.tenure.Support.SHORT;
import static dev.tenure.Support.client;
import static dev.tenure.Support.eventually;
import static dev.tenure.Support.logged;
import static dev.tenure.Support.state;

import dev.tenure.testing.TestServer;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Collections;
import java.util.IdentityHashMap;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;

/** Checks that every loss is reported, and that nothing hides it. */
final class LossLogTests {
    private LossLogTests() {}

    public static void eachLossIsLoggedOnce() throws Exception {
        Client client = client();
        var leases = new ArrayList<Lease>();
        for (String name : List.of("logged-a", "logged-b")) {
            leases.add(client.lease(name).duration(MEDIUM).acquire());
            client.revoke(name, leases.get(leases.size() - 1).token());
        }
        for (Lease lease : leases) {
            eventually(() -> logged(lease.name(), "token " + lease.token(), "REVOKED") == 1);
            fails(LeaseLostException.class, lease::release);
            lease.close();
            equal(logged(lease.name()), 1L);
        }
    }

    public static void aReleaseLogsOnlyALossThatItReveals() throws Exception {
        Client client = client();
        for (String name : List.of("reveal-free", "reveal-taken")) {
            Lease lease = client.lease(name).duration(LONG).acquire();
            client.revokeDeadHolder(name, lease.token());
            if (name.equals("reveal-taken")) {
                client.lease(name).duration(LONG).acquire();
            }
            equal(fails(LeaseLostException.class, lease::release).reason(), "ENDED_BEFORE_RELEASE");
            equal(logged(name, "lost the lease"), 1L);
        }
        Lease lease = client.lease("reveal-none").acquire();
        lease.release();
        lease.release();
        client.close();
        equal(logged("reveal-none"), 0L);
    }

    public static void releasingALostLeaseDoesNotFailOrWaitForTheTimeout() throws Exception {
        try (var server = TestServer.start();
                Client client = server.clientBuilder().timeout(Duration.ofMinutes(5)).build()) {
            Lease lease = client.lease("lost-release").duration(SHORT).acquire();
            server.pause();
            lease.lost().get();
            lease.release();
            lease.releaseTo("other");
            equal(fails(LeaseLostException.class, lease::check).reason(), "NOT_RENEWED");
            equal(List.of(logged("lost-release", "NOT_RENEWED"), logged("lost-release", "cannot release")),
                    List.of(1L, 1L));
            server.resume();
        }
    }

    public static void aThrowingLoggerStopsNeitherSignalsNorRenewals() throws Exception {
        Client client = client();
        Lease kept = client.lease("beside-logger").duration(SHORT).acquire();
        for (int round = 1; round <= 2; round++) {
            LeaseBuilder job = client.lease(BREAKS_LOGGER).duration(MEDIUM);
            fails(LeaseLostException.class, () -> job.runOnce(Instant.ofEpochSecond(1), lease -> {
                client.revoke(BREAKS_LOGGER, lease.token());
                Thread.sleep(Long.MAX_VALUE);
            }));
            equal(logged(BREAKS_LOGGER, "REVOKED"), (long) round);
        }
        kept.check();
        equal(state("beside-logger"), "HELD");
    }

    public static void pollingKeepsFewFuturesAndMissesNoAction() throws Exception {
        Lease lease = client().lease("polling").duration(LONG).acquire();
        CompletableFuture<LeaseLostException> early = lease.lost();
        Set<Object> futures = Collections.newSetFromMap(new IdentityHashMap<>());
        for (int check = 0; check < 5000; check++) {
            futures.add(lease.lost());
            futures.add(lease.yieldRequested());
        }
        equal(futures.size() <= 2 * Notice.MAX_PRIVATE + 2, true);
        CompletableFuture<LeaseLostException> shared = lease.lost();
        lease.lost().cancel(true);
        equal(lease.lost().completeOnTimeout(null, 1, TimeUnit.MILLISECONDS).get(), null);
        var actions = List.of(early.thenApply(LeaseLostException::reason), shared.thenApply(LeaseLostException::reason),
                CompletableFuture.anyOf(lease.lost()).thenApply(loss -> ((LeaseLostException) loss).reason()));
        equal(shared.isDone(), false);
        lease.release();
        for (var action : actions) {
            equal(action.get(), "RELEASED");
        }
    }
}
