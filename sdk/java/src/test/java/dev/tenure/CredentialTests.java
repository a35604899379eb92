package dev.tenure;

import static dev.tenure.RunUntilTests.rejects;
import static dev.tenure.Runner.equal;
import static dev.tenure.Runner.fails;
import static dev.tenure.Support.MEDIUM;
import static dev.tenure.Support.SHORT;
import static dev.tenure.Support.eventually;
import static dev.tenure.Support.logged;
import static dev.tenure.Support.runUntil;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import javax.net.ssl.SSLContext;

/** Checks credentials from memory, and credentials that are replaced late. */
final class CredentialTests {
    private static final Path SECRETS = Path.of(System.getenv("TEST_SECRETS"));

    private CredentialTests() {}

    public static void credentialsCanComeFromMemory() throws Exception {
        String cert = secret("user-alice.pem");
        String key = secret("user-alice.key");
        SSLContext context = new TlsFiles(PemSource.ofText("ca", secret("ca.pem")), PemSource.ofText("cert", cert),
                PemSource.ofText("key", key), false).context(new Warnings());
        for (ClientBuilder builder : List.of(secure().certificatePem(cert, key),
                secure().certificatePem(cert + key, null), secure().bearerToken(secret("token")),
                Client.builder().urls(System.getenv("TEST_SECURE_URLS")).sslContext(context))) {
            try (Client client = builder.build()) {
                equal(client.lease("from-memory").tryAcquire().isPresent(), true);
            }
        }
        rejects("sslContext and caPem", secure().sslContext(context)::build);
        rejects("caPem and caFile", secure().caFile(SECRETS.resolve("ca.pem"))::build);
        rejects("tokenSupplier and bearerToken", secure().bearerToken("a").tokenSupplier(() -> "b")::build);
        rejects("tokens and certificates need TLS", Client.builder().sslContext(context)::build);
        String error = fails(TenureException.class, secure().certificatePem(key, key)::build).getMessage();
        equal(List.of(error.contains("certificatePem"), error.contains("-----")), List.of(true, false));
    }

    public static void aTokenSupplierIsAskedAgainAfterARejection() throws Exception {
        var calls = new AtomicInteger();
        try (Client client = secure().tokenSupplier(() -> calls.getAndIncrement() == 0 ? "old" : secret("token"))
                .build()) {
            equal(calls.get(), 0);
            equal(client.get("supplied").isPresent(), false);
            equal(calls.get() >= 2, true);
        }
        try (Client client = secure().timeout(Duration.ofSeconds(2)).tokenSupplier(() -> {
            throw new IOException("a-secret");
        }).build()) {
            String error = fails(TenureException.class, () -> client.get("supplied")).getMessage();
            equal(List.of(error, logged("a-secret")), List.of("tokenSupplier threw java.io.IOException", 0L));
        }
    }

    public static void aBrokenTokenSupplierDoesNotEndRenewals() throws Exception {
        var calls = new AtomicInteger();
        var hang = new CompletableFuture<String>();
        Callable<String> supplier = () -> switch (calls.incrementAndGet()) {
            case 1 -> secret("token");
            case 2 -> throw new AssertionError("the supplier fails");
            default -> hang.get();
        };
        try (Client client = secure().tokenSupplier(supplier).build();
                Lease lease = client.lease("supplier-broken").duration(SHORT).acquire()) {
            eventually(() -> calls.get() >= 3);
            Thread.sleep(SHORT.toMillis());
            equal(lease.remaining().isZero(), false);
        } finally {
            hang.complete("");
        }
    }

    public static void anAcceptedCandidateSurvivesRejectedCredentials() throws Exception {
        Path file = Files.createTempFile("token", "");
        Runner.CLEANUPS.push(() -> Files.delete(file));
        try (Client client = secure().tokenFile(Files.writeString(file, "wrong")).build()) {
            Election election = client.lease("late-election").election();
            var newcomer = runUntil(election, new CompletableFuture<>(), term -> {});
            equal(((TenureException) Support.failure(newcomer)).status(), "UNAUTHENTICATED");
            Files.writeString(file, secret("token"));
            election.runUntil(new CompletableFuture<>(), term -> {});

            Files.writeString(file, "wrong");
            var run = runUntil(election, new CompletableFuture<>(), term -> {});
            eventually(() -> election.status().lastError().isPresent());
            Thread.sleep(1000);
            Files.writeString(file, secret("token"));
            run.get();
            equal(election.status().terms(), 2L);
        }
    }

    public static void aHeartbeatSurvivesRejectedCredentials() throws Exception {
        var token = new AtomicReference<>("wrong");
        try (Client client = secure().tokenSupplier(token::get).build();
                Heartbeat heartbeat = client.heartbeat("late").duration(MEDIUM).start()) {
            eventually(() -> heartbeat.status().error().isPresent());
            token.set(secret("token"));
            equal(HeartbeatTests.await(heartbeat, Heartbeat.State.BEATING).token().isPresent(), true);
        }
    }

    public static void thePatienceWithRejectionsCountsFromTheFirstOfASeries() {
        var details = List.of(Map.of("domain", "tenure.dev", "reason", "CREDENTIALS_INVALID"));
        var error = new Json(Map.of("status", "UNAUTHENTICATED", "details", details));
        var rejection = TenureException.ofAnswer("", 401, error, false);
        var grace = new CredentialGrace(new Warnings());
        equal(grace.retries(rejection, 10, 0), false);
        grace.accepted(null);
        equal(List.of(grace.retries(rejection, 10, 100), grace.retries(rejection, 10, 109),
                grace.retries(rejection, 10, 110), grace.retries(rejection, CredentialGrace.FOREVER, 110)),
                List.of(true, true, false, true));
        grace.accepted(null);
        equal(grace.retries(rejection, 10, 200), true);
        equal(grace.retries(TenureException.misuse("wrong"), 10, 200), false);
    }

    private static ClientBuilder secure() throws IOException {
        return Client.builder().urls(System.getenv("TEST_SECURE_URLS")).caPem(secret("ca.pem"));
    }

    private static String secret(String name) throws IOException {
        return Files.readString(SECRETS.resolve(name));
    }
}
