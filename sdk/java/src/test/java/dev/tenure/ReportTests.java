package dev.tenure;

import static dev.tenure.Runner.equal;
import static dev.tenure.Runner.fails;
import static dev.tenure.Support.eventually;
import static dev.tenure.VectorTests.nanos;

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicLong;

/** Checks the holder report of each release, as a mock replica sees it. */
final class ReportTests {
    private static final String YIELD = "{\"renewed\":{\"duration\":\"60s\",\"yieldIn\":\"60s\"}}";
    private static final String NO_LEADER = "{\"error\":{\"status\":\"UNAVAILABLE\",\"details\":[{\"@type\":"
            + "\"type.googleapis.com/google.rpc.ErrorInfo\",\"domain\":\"tenure.dev\","
            + "\"reason\":\"NO_RAFT_LEADER\"}]}}";
    private static final String UNKNOWN_CALL =
            NO_LEADER.replace("UNAVAILABLE", "UNIMPLEMENTED").replace("NO_RAFT_LEADER", "UNKNOWN_CALL");
    private static final String ACCEPTED = "{\"header\":{}}\n";
    private static final String SILENCE = "";
    private static final long HOUR = 3600 * Clock.SECOND;

    /** A release, and the number of grants before it. */
    private record Release(String body, String header, int grants) {}

    /** Grants every request but those of the holder "denied". */
    private static final class Replica {
        final Client client;
        final BlockingQueue<Release> releases = new LinkedBlockingQueue<>();
        /** The bodies of the reports without a release, and the responses to the next ones. */
        final BlockingQueue<String> reports = new LinkedBlockingQueue<>();
        final BlockingQueue<String> reportResponses = new LinkedBlockingQueue<>();
        final AtomicBoolean failsNextRelease = new AtomicBoolean();
        private volatile String renewal = "{\"renewed\":{\"duration\":\"60s\"}}";
        private int grants;

        Replica() throws IOException {
            var server = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
            server.createContext("/", this::respond);
            server.start();
            Runner.CLEANUPS.push(() -> server.stop(0));
            String url = "http://127.0.0.1:" + server.getAddress().getPort();
            // With two URLs no release is hedged, so the requests can be counted.
            client = Client.builder().ignoreEnvironment().urls(url, url + "/v").discovery(false).build();
            Runner.CLEANUPS.push(client::close);
        }

        private void respond(HttpExchange exchange) throws IOException {
            String path = exchange.getRequestURI().getPath();
            var body = new String(exchange.getRequestBody().readAllBytes(), StandardCharsets.UTF_8);
            String fields = "\"outcome\":\"RELEASED\"";
            boolean isError = false;
            if (path.endsWith("/report")) {
                reports.add(body);
                send(exchange, Objects.requireNonNullElse(reportResponses.poll(), ACCEPTED));
                return;
            } else if (path.endsWith("/acquire")) {
                fields = body.contains("denied") ? "\"denied\":{\"lease\":{}}"
                        : "\"granted\":{\"lease\":{\"token\":\"" + ++grants + "\"}}";
            } else if (path.endsWith("/renew")) {
                fields = "\"results\":[" + renewal + "]";
                isError = renewal.equals(NO_LEADER);
            } else if (path.endsWith("/release") && body.contains("token")) {
                String header = exchange.getRequestHeaders().getFirst("Tenure-Report");
                releases.add(new Release(body, Objects.requireNonNullElse(header, "none"), grants));
                isError = failsNextRelease.getAndSet(false);
            }
            send(exchange, isError ? NO_LEADER : "{\"header\":{}," + fields + "}\n");
        }

        private static void send(HttpExchange exchange, String text) throws IOException {
            if (text.equals(SILENCE)) {
                return;
            }
            int status = Map.of(NO_LEADER, 503, UNKNOWN_CALL, 404).getOrDefault(text, 200);
            exchange.sendResponseHeaders(status, text.length());
            exchange.getResponseBody().write(text.getBytes(StandardCharsets.UTF_8));
            exchange.close();
        }

        LeaseBuilder lease() {
            return client.lease("reported").duration(Duration.ofMinutes(1));
        }

        String header() throws InterruptedException {
            return Support.next(releases).header;
        }

        /** Returns the oldest hold that the client renews. */
        Hold hold() throws ReflectiveOperationException {
            var leases = Keeper.class.getDeclaredField("leases");
            leases.setAccessible(true);
            synchronized (client.keeper) {
                return ((Lease) ((List<?>) leases.get(client.keeper)).get(0)).hold;
            }
        }

        /** Makes that hold renew at once, with this result. */
        void renew(String result) throws ReflectiveOperationException {
            renewal = result;
            synchronized (client.keeper) {
                hold().due = Clock.now();
                client.keeper.notifyAll();
            }
        }

        /** Lets that hold read the clock this long after its give-up time. */
        void noticeLoss(long late) throws ReflectiveOperationException {
            Hold hold = hold();
            hold.remaining(hold.deadline() - hold.terms.stopBefore() + late);
        }

        Heartbeat beating() throws Exception {
            Heartbeat heartbeat = client.heartbeat("reported").start();
            eventually(() -> heartbeat.status().state() == Heartbeat.State.BEATING);
            return heartbeat;
        }
    }

    private ReportTests() {}

    private static String lost(String reason) {
        return "{\"lost\":{\"reason\":\"" + reason + "\"}}";
    }

    public static void reportsOfMissedDeadlinesAreThoseOfTheVectors() throws Exception {
        for (Json each : VectorTests.cases("reports.json", "cases")) {
            long sent = each.has("sent_ms") ? nanos(each, "sent_ms") : Report.NEVER;
            equal(Report.missedDeadline(nanos(each, "due_ms"), sent, nanos(each, "give_up_ms"), nanos(each, "now_ms")),
                    new Report.Missed(each.text("cause"), nanos(each, "duration_ms"), nanos(each, "stopped_ms")));
        }
    }

    public static void reportsAreAsciiAndCutBetweenCharacters() {
        equal(Report.encode("FAILED", "a&\r\n\ud800"), "cause=FAILED&message=a%26%0D%0A%3F");
        equal(Report.encode("FAILED", "a" + "é".repeat(200)), "cause=FAILED&message=a" + "%C3%A9".repeat(127));
    }

    public static void reportsTravelInAHeaderOfTheRelease() throws Exception {
        var replica = new Replica();
        replica.lease().acquire().release();
        replica.client.close();
        equal(List.copyOf(replica.releases), List.of(new Release("{\"token\":1}", "cause=RELEASED", 1)));
    }

    public static void reportsStayTheSameInRetriesAndRepeats() throws Exception {
        var replica = new Replica();
        replica.failsNextRelease.set(true);
        try (Lease lease = replica.lease().acquire()) {
            lease.release();
            lease.setResult(HoldResult.failure(1, "late"));
        }
        for (int count = 0; count < 3; count++) {
            equal(replica.header(), "cause=RELEASED");
        }
    }

    public static void reportsFollowWhatTheClusterHasSaid() throws Exception {
        var headers = Map.of(YIELD, "cause=YIELDED", lost("PREEMPTED"), "cause=YIELDED", lost("REVOKED"), "none");
        for (var each : headers.entrySet()) {
            var replica = new Replica();
            try (Lease lease = replica.lease().acquire()) {
                replica.renew(each.getKey());
                CompletableFuture.anyOf(lease.lost(), lease.yieldRequested()).get();
                lease.remaining();
            }
            equal(replica.header(), each.getValue());
        }
    }

    public static void reportsTellHowTheWorkOfRunOnceEnded() throws Exception {
        var replica = new Replica();
        Instant due = Instant.ofEpochSecond(1);
        replica.lease().runOnce(due, lease -> {});
        equal(replica.header(), "cause=FINISHED");
        fails(IOException.class, () -> replica.lease().releaseOnError(true).runOnce(due, lease -> {
            throw new IOException("secret");
        }));
        equal(replica.header(), "cause=FAILED&message=java.io.IOException");
        replica.lease().runOnce(due, lease -> lease.setResult(HoldResult.failure(1, "secret")));
        equal(replica.header(), "cause=FAILED&message=error");
        fails(InterruptedException.class, () -> replica.lease().releaseOnError(true).runOnce(due, lease -> {
            throw new InterruptedException();
        }));
        equal(replica.header(), "cause=SHUTDOWN");
        var asking = new Replica();
        fails(LeaseLostException.class, () -> asking.lease().releaseOnError(true).runOnce(due, lease -> {
            asking.renew(YIELD);
            Thread.sleep(Long.MAX_VALUE);
        }));
        equal(asking.header(), "cause=YIELDED");
    }

    public static void reportsTellWhyATermEnded() throws Exception {
        for (String cause : List.of("FINISHED", "SHUTDOWN", "UNHEALTHY", "YIELDED", "PAUSED")) {
            var replica = new Replica();
            var shutdown = new CompletableFuture<Void>();
            var isSick = new AtomicBoolean();
            Election election = replica.lease().election().onStopped(() -> shutdown.complete(null));
            election.healthCheck(() -> !isSick.get()).healthCheckInterval(Duration.ofMillis(10));
            election.runUntil(shutdown, term -> {
                switch (cause) {
                    case "SHUTDOWN" -> shutdown.complete(null);
                    case "UNHEALTHY" -> isSick.set(true);
                    case "YIELDED" -> replica.renew(YIELD);
                    case "PAUSED" -> replica.noticeLoss(HOUR);
                    default -> {
                        return;
                    }
                }
                while (!term.isCancelled()) {
                    Waits.pause(Clock.MILLISECOND);
                }
            });
            equal(replica.header().split("&")[0], "cause=" + cause);
        }
    }

    public static void reportsWithoutAReleaseHaveTheTimesOfTheApi() {
        equal(Report.json("cause=PAUSED&duration_ms=9800&stop_time_ms=1799080000123"),
                Map.of("cause", "PAUSED", "duration", "9.800000000s", "stopTime", "2027-01-04T16:26:40.123Z"));
    }

    public static void reportsOfWorkThatThrowsAreSentWithoutARelease() throws Exception {
        for (String response : List.of(ACCEPTED, UNKNOWN_CALL, SILENCE)) {
            var replica = new Replica();
            replica.reportResponses.add(response);
            var failed = new AtomicLong();
            fails(IllegalStateException.class, () -> replica.lease().election().runUntil(new CompletableFuture<>(),
                    term -> {
                        failed.set(Clock.now());
                        throw new IllegalStateException("secret");
                    }));
            replica.client.close();
            // The first call also loads classes.
            long limit = response.equals(UNKNOWN_CALL) ? Report.MAX_WAIT * 9 / 10 : 3 * Report.MAX_WAIT;
            equal(Clock.now() - failed.get() < limit, true);
            Json report = Json.parse(Support.next(replica.reports)).get("report");
            equal(List.of(report.text("cause"), report.text("message")),
                    List.of("FAILED", "java.lang.IllegalStateException"));
            equal(replica.reports.size() + replica.releases.size(), 0);
        }
    }

    public static void reportsAreLeftOutForWorkWithoutMemory() throws Exception {
        var replica = new Replica();
        var shutdown = new CompletableFuture<Void>();
        try {
            replica.lease().election().onStopped(() -> shutdown.complete(null)).runUntil(shutdown, term -> {
                throw new OutOfMemoryError();
            });
        } catch (OutOfMemoryError expected) {
            // The error of the work ends the call.
        }
        equal(replica.reports.size(), 0);
    }

    public static void reportsAreRetriedUntilAReplicaRejectsThem() throws Exception {
        var replica = new Replica();
        replica.reportResponses.addAll(List.of(NO_LEADER, UNKNOWN_CALL));
        var shutdown = new CompletableFuture<Void>();
        replica.lease().election().onStopped(() -> shutdown.complete(null)).runUntil(shutdown, term -> {
            replica.noticeLoss(HOUR);
            throw new IllegalStateException("secret");
        });
        for (int attempt = 0; attempt < 2; attempt++) {
            equal(Json.parse(Support.next(replica.reports)).get("report").text("cause"), "PAUSED");
        }
        equal(replica.reports.poll(1, TimeUnit.SECONDS), null);
    }

    public static void reportsOfAStoppedHeartbeatAndAClosedClientAreShutdowns() throws Exception {
        var replica = new Replica();
        replica.beating().stop();
        replica.lease().acquire();
        replica.client.close();
        equal(List.of(replica.header(), replica.header()), List.of("cause=SHUTDOWN", "cause=SHUTDOWN"));
    }

    public static void reportsAreLeftOutForAGrantThatWasNeverReceived() throws Exception {
        var replica = new Replica();
        var requests = List.of(replica.lease(), replica.client.lease("unavailable").holder("denied"));
        equal(Client.tryAcquireAll(requests, Duration.ZERO).isEmpty(), true);
        equal(replica.header(), "none");
    }

    public static void reportsOfALockTellOfItsPause() throws Exception {
        var replica = new Replica();
        Lease lease = replica.lease().acquire();
        replica.noticeLoss(HOUR);
        fails(LeaseLostException.class, lease::close);
        String[] parts = replica.header().split("&stop_time_ms=");
        equal(parts[0], "cause=PAUSED&duration_ms=3631879");
        // The first renewal was due 8 s after the grant.
        equal(Math.abs(Long.parseLong(parts[1]) - System.currentTimeMillis() - 10_000) < 15_000, true);
    }

    public static void reportsOfFailedRenewalsHaveTheLastReasonOfAReplica() throws Exception {
        var replica = new Replica();
        try (Lease lease = replica.lease().acquire()) {
            replica.renew(NO_LEADER);
            eventually(() -> lease.hold.failure instanceof TenureException failure && !failure.reason().isEmpty());
            replica.noticeLoss(0);
            fails(LeaseLostException.class, lease::check);
        }
        equal(replica.header().split("&duration_ms=")[0], "cause=NO_RESPONSE&message=NO_RAFT_LEADER");
    }

    public static void reportsOfAReplacedHolderAreSentOnceWithoutARelease() throws Exception {
        var replica = new Replica();
        replica.failsNextRelease.set(true);
        replica.lease().acquire();
        replica.renew(lost("RECLAIMED"));
        equal(Support.next(replica.releases), new Release("{\"token\":1}", "cause=REPLACED", 1));
        replica.client.close();
        equal(replica.releases.size(), 0);
    }

    public static void reportsAreLeftOutIfTheClientHasReclaimedItsOwnLease() throws Exception {
        var replica = new Replica();
        Lease first = replica.lease().holder("me").acquire();
        replica.lease().holder("me").reclaim(true).acquire().release();
        replica.renew(lost("RECLAIMED"));
        first.lost().get();
        first.close();
        replica.client.close();
        equal(replica.releases.stream().map(Release::header).toList(), List.of("cause=RELEASED", "none"));
    }

    public static void reportsOfAHeartbeatFollowItsNextGrant() throws Exception {
        var replica = new Replica();
        replica.beating();
        replica.noticeLoss(HOUR);
        Release release = Support.next(replica.releases);
        equal(List.of(release.body, release.grants), List.of("{\"token\":1}", 2));
        equal(release.header.startsWith("cause=PAUSED&"), true);
    }
}
