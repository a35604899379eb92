package dev.tenure;

import static dev.tenure.ReplicaTests.LONG;
import static dev.tenure.ReplicaTests.URLS;
import static dev.tenure.ReplicaTests.connect;
import static dev.tenure.ReplicaTests.enqueue;
import static dev.tenure.ReplicaTests.info;
import static dev.tenure.Runner.equal;
import static dev.tenure.Runner.fails;

import dev.tenure.TenureException.Kind;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.OptionalInt;
import java.util.concurrent.Future;

/** Checks those parts of subleases and yields that the suite of behaviour cannot reach. */
final class SharingTests {
    public static void anInterruptedAcquireAllLeavesNoHoldAndNoWaiter() throws Exception {
        Client client = connect(URLS);
        client.lease("cancel-all-b").duration(LONG).acquire();
        var requests = List.of(
                client.lease("cancel-all-b").onQueued(position -> Thread.currentThread().interrupt()),
                client.lease("cancel-all-a").duration(LONG));
        fails(InterruptedException.class, () -> Client.acquireAll(requests));
        // A busy machine may not finish the releases within the call.
        for (int round = 0; !info(client, "cancel-all-a").state().equals("FREE")
                || info(client, "cancel-all-b").waiters() > 0; round++) {
            equal(round < 100, true);
            Thread.sleep(100);
        }
    }

    public static void anElectedLeaderThatYieldsHoldsTheLeaseUntilItsWorkHasStopped() throws Exception {
        Client client = connect(URLS);
        Election election = client.lease("step-down").duration(Duration.ofSeconds(6)).election();
        var next = new ArrayList<Future<Lease>>();
        var lost = fails(LeaseLostException.class, () -> election.run(lease -> {
            next.add(enqueue(client, "step-down"));
            fails(InterruptedException.class, () -> {
                equal(client.requestYield("step-down", new YieldOptions().drain(Duration.ofHours(1))), true);
                Thread.sleep(Long.MAX_VALUE);
            });
            lease.publish(new byte[0]);
            LeaseInfo seen = info(client, "step-down");
            equal(List.of(seen.token(), seen.yieldIn().orElseThrow().toMinutes() > 1), List.of(lease.token(), true));
        }));
        equal(lost.reason(), "YIELDED");
        equal(info(client, "step-down").token(), next.get(0).get().token());
    }

    public static void aWatchShowsSubleases() throws Exception {
        Client client = connect(URLS);
        Watch watch = client.watch(Selection.subleasesOf("watched"));
        var events = new ArrayList<>(watch.next().events());
        client.lease("watched").limit(3).weight(2).priority(-7).acquire();
        while (events.isEmpty() || !events.get(events.size() - 1).lease().state().equals("HELD")) {
            events.addAll(watch.next().events());
        }
        LeaseInfo got = events.get(events.size() - 1).lease();
        equal(List.of(got.name(), got.number(), got.limit(), got.weight(), got.priority()),
                List.of("watched:0", OptionalInt.of(0), 3L, 2L, -7L));
        LeaseInfo parent = info(client, "watched");
        equal(List.of(parent.subleases(), parent.number(), parent.yieldIn()),
                List.of(1, OptionalInt.empty(), Optional.empty()));
    }

    public static void aLeaseIsReleasedAlthoughItsSuccessorIsRefused() throws Exception {
        Client client = connect(URLS);
        Lease lease = client.lease("no-heir").duration(LONG).acquire();
        var refusal = fails(TenureException.class, () -> lease.releaseTo("x".repeat(5000)));
        equal(refusal.kind(), Kind.MISUSE);
        equal(refusal.getMessage().contains("without a successor"), true);
        equal(info(client, "no-heir").state(), "FREE");
    }

    public static void aGrantMustRepeatShareAndPriority() throws Exception {
        var standing = new Standing(3L, null, false, 5, null, null);
        var share = Map.of("limit", 3, "weight", 1);
        standing.checkGrant(LeaseInfo.of(new Json(Map.of("number", 0, "share", share, "priority", "5"))));
        for (Object lease : List.of(Map.of("priority", "5"), Map.of("number", 0, "share", share))) {
            var refusal = fails(TenureException.class, () -> standing.checkGrant(LeaseInfo.of(new Json(lease))));
            equal(refusal.getMessage().contains("too old"), true);
        }
    }
}
