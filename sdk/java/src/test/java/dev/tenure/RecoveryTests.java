package dev.tenure;

import static dev.tenure.Runner.equal;
import static dev.tenure.VectorTests.cases;
import static dev.tenure.VectorTests.nanos;

import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Function;

/** Tests hedges, contact and waiters against the shared vectors and a mock server. */
final class RecoveryTests {
    private RecoveryTests() {}

    public static void urgentDelaysAreThoseOfTheVectors() throws Exception {
        for (Json each : cases("recovery.json", "urgency")) {
            equal(Pace.lookupWait(nanos(each, "left_ms")), nanos(each, "backoff_ms"));
            equal(Pace.nextAddressDelay(nanos(each, "left_ms")), nanos(each, "next_address_ms"));
        }
    }

    public static void releaseHedgesAreThoseOfTheVectors() throws Exception {
        for (Json each : cases("recovery.json", "releases")) {
            equal(Pace.releaseHedges(nanos(each, "timeout_ms"), each.text("dense").equals("true")),
                    each.list("delays").stream().map(delay -> nanos(delay, "after_ms")).toList());
        }
    }

    public static void contactIsThatOfTheVectors() throws Exception {
        var contact = new Contact(0);
        for (Json step : cases("recovery.json", "contact")) {
            String event = step.text("event");
            if (event.equals("failure")) {
                contact.failed(nanos(step, "at_ms"));
            } else {
                contact.heard(nanos(step, "at_ms"), event.equals("stale"), event.equals("behind"));
            }
            equal(contact.left(0), nanos(step, "lost_at_ms"));
        }
    }

    public static void silentAttemptsThatOverlapCountOnce() {
        var latency = new Pace.Latency();
        for (int sent = 0; sent < 4; sent++) {
            latency.noteSilence(sent, sent + 3);
        }
        equal(latency.silences, 2);
    }

    public static void anObserverReportsTheStatesOfTheVectors() throws Exception {
        List<Json> steps = cases("recovery.json", "observer");
        var present = new AtomicReference<>(steps.get(0));
        Client client = mocked(path -> present.get().list(path.contains("sendInitial=true") ? "initial" : "resumed"));
        var states = new LinkedBlockingQueue<List<Object>>();
        Runner.spawn(() -> {
            client.lease("a").election().observeStates((leader, isCurrent) ->
                    states.add(List.of(leader.map(Election.Leader::token).orElse(0L), isCurrent)));
            return null;
        });
        for (Json step : steps) {
            present.set(step);
            equal(states.take(), List.of(step.number("token"), step.get("current").value()));
        }
    }

    public static void aWaitThatTheReplicaDoesNotEndReturnsByTheOwnClock() throws Exception {
        Json queued = Json.parse("{\"header\":{},\"queued\":{\"position\":1}}");
        Client client = mocked(path -> Collections.nCopies(path.endsWith("/release") ? 1 : 100, queued));
        long begun = Clock.now();
        equal(client.lease("a").tryAcquire(Duration.ofSeconds(1)), Optional.empty());
        equal(Clock.now() - begun < 10 * Clock.SECOND, true);
    }

    public static void aWatchThatWasShedOutlastsTheRequestTimeout() throws Exception {
        Json shed = cases("recovery.json", "shed").get(0);
        long healed = Clock.now() + nanos(shed, "outage_ms");
        Client client = mocked(path -> path.contains("sendInitial=true") ? shed.list("first")
                : Clock.now() < healed ? List.of() : shed.list("last"));
        try (Watch watch = client.watch(Selection.named("a"))) {
            equal(List.of(watch.next().revision(), watch.next().revision()), List.of(1L, 2L));
        }
    }

    public static void theUserAgentHasTheVersionOfThePackage() throws Exception {
        String version = Files.readString(Path.of(System.getProperty("sdk.dir"), "pom.xml")).split("</?version>")[1];
        Transport transport = mocked(path -> List.of()).transport;
        var request = new String(transport.request(transport.current().url, "/", null, 1, ""), StandardCharsets.UTF_8);
        equal(request.contains("\r\nUser-Agent: tenure-java/" + version + "\r\n"), true);
    }

    public static void aReleaseHedgeBeyondTheLimitIsSkipped() throws Exception {
        for (int free = 0; free < 2; free++) {
            var requests = new AtomicInteger();
            Transport transport = mocked(path -> {
                long end = Clock.now() + 2500 * Clock.MILLISECOND;
                requests.incrementAndGet();
                while (requests.get() == 1 && Clock.now() < end) {
                    LockSupport.parkNanos(10 * Clock.MILLISECOND);
                }
                return List.of(Json.parse("{\"header\":{}}"));
            }).transport;
            transport.releaseHedges.acquire(32 - free);
            var call = new Call(transport, () -> "/release", Map.of());
            try (var usual = new Attempt(call, transport.current(), Attempt.Role.CALL)) {
                new HedgedRelease(call, usual).send(30 * Clock.SECOND);
            }
            equal(requests.get() > 1, free > 0);
            equal(transport.releaseHedges.tryAcquire(free, 10, TimeUnit.SECONDS), true);
        }
    }

    /** Returns a client whose server sends the messages for a path, five a second. */
    private static Client mocked(Function<String, List<Json>> respond) throws IOException {
        var server = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);
        server.setExecutor(Transport.THREADS);
        server.createContext("/", exchange -> {
            exchange.sendResponseHeaders(200, 0);
            try (var body = exchange.getResponseBody()) {
                for (Json message : respond.apply(exchange.getRequestURI().toString())) {
                    body.write((Json.write(message.value()) + "\n").getBytes(StandardCharsets.UTF_8));
                    body.flush();
                    LockSupport.parkNanos(200 * Clock.MILLISECOND);
                }
            }
        });
        server.start();
        Runner.CLEANUPS.push(() -> server.stop(0));
        String url = "http://127.0.0.1:" + server.getAddress().getPort();
        Client client = Client.builder().urls(url).timeout(Duration.ofSeconds(3)).build();
        Runner.CLEANUPS.push(client::close);
        return client;
    }
}
