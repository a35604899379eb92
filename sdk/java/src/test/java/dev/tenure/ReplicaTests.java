package dev.tenure;

import static dev.tenure.Runner.equal;
import static dev.tenure.Runner.fails;
import static dev.tenure.Runner.spawn;

import dev.tenure.TenureException.Kind;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.function.Supplier;
import java.util.logging.Logger;

/** Runs the client against the replicas that test.sh starts. */
final class ReplicaTests {
    /** A duration that no test outlasts. */
    static final Duration LONG = Duration.ofMinutes(1);
    private static final Duration SHORT = Duration.ofSeconds(3);
    static final String URLS = System.getenv("TENURE_URLS");
    private static final byte[] DATA = {-1, -2};

    public static void aLeaseHasOneHolderWhoPublishesAndReleases() throws Exception {
        Client client = connect(URLS);
        equal(client.get("one"), Optional.empty());
        equal(fails(TenureException.class, client.lease("No/name")::acquire).kind(), Kind.MISUSE);
        Lease lease = client.lease("one").holder("\"größe\\🔒").data(DATA).tryAcquire().orElseThrow();
        equal(info(client, "one").holder(), lease.holder());
        equal(info(client, "one").holderData(), DATA);
        equal(client.lease("one").tryAcquire(), Optional.empty());
        equal(client.lease("one").tryAcquire(Duration.ofMillis(100)), Optional.empty());
        lease.publish(DATA);
        lease.publish(new byte[0]);
        var late = List.of(Map.of("token", lease.token(), "holderData", DATA, "dataSequence", 1));
        Call.renew(client.transport, late, lease::check).only();
        equal(info(client, "one").holderData().length, 0);
        equal(info(client, "one").token(), lease.token());
        Thread.currentThread().interrupt();
        lease.close();
        equal(Thread.interrupted(), true);
        equal(fails(LeaseLostException.class, () -> lease.publish(DATA)).reason(), "RELEASED");
        equal(info(client, "one").state(), "FREE");
    }

    public static void aListHasAllPagesAndClosingReleases() throws Exception {
        Client client = connect(URLS);
        for (String name : List.of("a", "b", "c")) {
            client.lease(name).labels(Map.of("app", "list")).acquire();
        }
        Future<Lease> waiter = enqueue(client, "a");
        client.close();
        equal(((TenureException) fails(Exception.class, waiter::get).getCause()).kind(), Kind.MISUSE);
        var leases = connect(URLS).list(Selection.labels("app in (list)").inAllNamespaces(), 2).leases();
        equal(leases.stream().map(LeaseInfo::state).toList(), List.of("FREE", "FREE", "FREE"));
    }

    public static void aGrantFromTheQueueIsRenewedBeforeItIsReturned() throws Exception {
        Client client = connect(URLS);
        Lease first = client.lease("claim").acquire();
        Future<Lease> waiter = enqueue(client, "claim");
        first.release();
        equal(waiter.get().token() > first.token(), true);
        equal(waiter.get().remaining().toSeconds() > 10, true);
    }

    public static void withoutClaimFirstAGrantIsReturnedAtOnceAndRenewedSoon() throws Exception {
        var request = connect(URLS).lease("act").duration(Duration.ofSeconds(6)).stopBefore(Duration.ZERO)
                .claimFirst(false);
        Lease lease = request.acquire();
        // A grant that comes late, as on a busy machine, is claimed first all the same.
        for (int round = 0; lease.remaining().toSeconds() > 2; round++) {
            equal(round < 20, true);
            var queued = new CompletableFuture<Integer>();
            Future<Lease> waiter = spawn(request.onQueued(queued::complete)::acquire);
            queued.get();
            lease.release();
            lease = waiter.get();
        }
        while (lease.remaining().toSeconds() <= 2) {
            lease.check();
            Thread.sleep(10);
        }
    }

    public static void anInterruptedWaiterLeavesTheQueue() throws Exception {
        Client client = connect(URLS);
        client.lease("cancel").acquire();
        try (Client waiter = connect(URLS)) {
            var request = waiter.lease("cancel").onQueued(position -> Thread.currentThread().interrupt());
            fails(InterruptedException.class, request::acquire);
        }
        equal(info(client, "cancel").waiters(), 0);
    }

    public static void aHolderIsToldWhenAnotherThreadReleases() throws Exception {
        Lease lease = connect(URLS).lease("shared").duration(LONG).acquire();
        spawn(() -> {
            lease.close();
            return null;
        }).get();
        equal(lease.lost().get().reason(), "RELEASED");
        equal(fails(LeaseLostException.class, lease::check).reason(), "RELEASED");
    }

    public static void aThreadThatWaitsForItsOwnLeaseIsWarned() throws Exception {
        var warnings = new ArrayList<String>();
        Logger logger = Logger.getLogger("dev.tenure");
        logger.setFilter(entry -> !warnings.add(entry.getMessage()));
        Runner.CLEANUPS.push(() -> logger.setFilter(null));
        Client client = connect(URLS);
        client.lease("twice").duration(LONG).acquire();
        enqueue(client, "twice");
        equal(warnings.toString().contains("re-entrant"), false);
        var again = client.lease("twice").onQueued(position -> Thread.currentThread().interrupt());
        fails(InterruptedException.class, again::acquire);
        equal(warnings.toString().contains("re-entrant"), true);
    }

    public static void aReleaseThatIsInterruptedGoesOn() throws Exception {
        Client client = connect(URLS);
        Lease lease = client.lease("interrupted").duration(LONG).acquire();
        try (var silent = new ServerSocket(0, 50, InetAddress.getByName("127.0.0.1"))) {
            List<Endpoint> replicas = client.transport.endpoints();
            Url url = Url.parse("127.0.0.1:" + silent.getLocalPort(), false).orElseThrow();
            client.transport.order.add(new Endpoint(client.transport, url));
            replicas.forEach(client.transport.order::avoid);
            Thread releaser = Thread.currentThread();
            var accepted = spawn(() -> {
                var connection = silent.accept();
                releaser.interrupt();
                return connection;
            });
            fails(InterruptedException.class, lease::release);
            accepted.get().close();
        }
        client.close();
        equal(info(connect(URLS), "interrupted").state(), "FREE");
    }

    public static void anElectedLeaderIsObservedAndStopsWhenRevoked() throws Exception {
        Client client = connect(URLS);
        Election election = client.lease("vote").holder("me").duration(Duration.ofSeconds(5)).election();
        var observed = new LinkedBlockingQueue<Optional<Election.Leader>>();
        Support.background(() -> election.observeStates((leader, isCurrent) -> observed.add(leader)));
        equal(observed.take(), Optional.empty());
        var lost = new CompletableFuture<LeaseLostException>();
        election.runUntil(lost, term -> {
            equal(observed.take().orElseThrow().holder(), "me");
            term.publish(DATA);
            equal(observed.take().orElseThrow(), new Election.Leader("me", term.token(), DATA));
            equal(client.revoke("vote", term.token()), true);
            term.awaitCancellation();
            lost.complete(fails(LeaseLostException.class, term::check));
        });
        equal(lost.getNow(null).reason(), "REVOKED");
        equal(observed.take(), Optional.empty());
        equal(info(client, "vote").state(), "FREE");
        equal(info(client, "vote").labels(), Map.of("tenure.dev/kind", "election"));
    }

    public static void aSilentEndpointIsSkippedAndProvesNothing() throws Exception {
        String silent = System.getenv("TEST_SILENT_URL");
        // The duration counts from the send to the silent endpoint.
        equal(connect(silent, URLS).lease("silent").duration(LONG).acquire().remaining().toSeconds() < 57, true);
        Client alone = Client.builder().urls(silent).timeout(Duration.ofSeconds(1)).build();
        equal(fails(TenureException.class, alone.lease("silent")::acquire).kind(), Kind.OUTCOME_UNKNOWN);
    }

    public static void shortHoldsAndWaitersOutliveAFrozenReplica() throws Exception {
        String[] urls = fault("choose_follower");
        Client client = connect(urls);
        Lease first = client.lease("frozen").duration(SHORT).acquire();
        Lease second = client.lease("frozen-too").duration(SHORT).acquire();
        Future<Lease> waiter = enqueue(connect(urls), "frozen");
        cause("freeze");
        Thread.sleep(4000);
        first.check();
        second.check();
        first.release();
        waiter.get().check();
    }

    public static void aCutOffHolderIsToldBeforeAnotherIsGranted() throws Exception {
        String[] urls = fault("choose_follower");
        var lost = connect(urls[0]).lease("cut").duration(SHORT).stopBefore(Duration.ofSeconds(1)).acquire().lost();
        cause("freeze");
        connect(urls[1], urls[2]).lease("cut").acquire();
        equal(lost.isDone(), true);
        equal(lost.get().reason(), "NOT_RENEWED");
    }

    public static void holdsQueuesAndWatchesOutliveTheRaftLeader() throws Exception {
        Client client = connect(fault("choose_raft_leader"));
        Lease first = client.lease("kill").duration(LONG).acquire();
        Watch watch = client.watch(Selection.named("kill"));
        equal(watch.next().events().size(), 1);
        Future<Lease> waiter = enqueue(client, "kill");
        cause("kill");
        first.publish(DATA);
        equal(info(client, "kill").waiters(), 1);
        first.release();
        var events = new ArrayList<Watch.Event>();
        while (events.isEmpty() || events.get(events.size() - 1).lease().token() != waiter.get().token()) {
            events.addAll(watch.next().events());
        }
        equal(List.of(events.get(0).type(), events.get(1).reason()), List.of("UPDATED", "RELEASED"));
    }

    public static void tlsChecksBothSides() throws Exception {
        Path dir = Path.of(System.getenv("TEST_SECRETS"));
        Supplier<ClientBuilder> secure =
                () -> Client.builder().urls(System.getenv("TEST_SECURE_URLS")).caFile(dir.resolve("ca.pem"));
        secure.get().tokenFile(dir.resolve("token")).build().lease("secure").acquire().release();
        Client alice = secure.get().certificate(dir.resolve("user-alice.pem"), dir.resolve("user-alice.key")).build();
        alice.lease("secure").acquire().release();
        Client wrong = secure.get().bearerToken("wrong").build();
        equal(fails(TenureException.class, () -> wrong.get("secure")).reason(), "CREDENTIALS_INVALID");
        Client distrustful = secure.get().caFile(null).timeout(Duration.ofSeconds(1)).build();
        equal(fails(TenureException.class, () -> distrustful.get("secure")).kind(), Kind.NOT_APPLIED);
        equal(fails(TenureException.class, Client.builder().bearerToken("without-tls")::build).kind(), Kind.MISUSE);
    }

    static Client connect(String... urls) {
        Client client = Client.builder().urls(urls).timeout(Duration.ofSeconds(30)).build();
        Runner.CLEANUPS.push(client::close);
        // Tests aim their faults at the first URL, so the client must begin there and choose it as its home.
        client.transport.endpoints().stream().filter(endpoint -> endpoint.url.toString().equals(urls[0]))
                .forEach(endpoint -> endpoint.rank = Long.MIN_VALUE);
        client.transport.order.moveTo(null);
        return client;
    }

    static LeaseInfo info(Client client, String name) throws InterruptedException {
        return client.get(name).orElseThrow();
    }

    /** Returns once a new waiter is the first in the queue. */
    static Future<Lease> enqueue(Client client, String name) throws Exception {
        var position = new CompletableFuture<Integer>();
        Future<Lease> granted = spawn(client.lease(name).duration(LONG).onQueued(position::complete)::acquire);
        equal(position.get(), 1);
        return granted;
    }

    private static void cause(String name) throws IOException {
        Runner.CLEANUPS.push(() -> fault("heal"));
        fault(name);
    }

    private static String[] fault(String name) throws IOException {
        try (var answer = URI.create(System.getenv("TEST_FAULTS_URL") + "/" + name).toURL().openStream()) {
            return new String(answer.readAllBytes(), StandardCharsets.UTF_8).split(",");
        }
    }
}
