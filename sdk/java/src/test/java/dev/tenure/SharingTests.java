package dev.tenure;

import static dev.tenure.ReplicaTests.LONG;
import static dev.tenure.ReplicaTests.URLS;
import static dev.tenure.ReplicaTests.connect;
import static dev.tenure.ReplicaTests.info;
import static dev.tenure.Runner.equal;
import static dev.tenure.Runner.fails;

import dev.tenure.TenureException.Kind;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.OptionalInt;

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
}
