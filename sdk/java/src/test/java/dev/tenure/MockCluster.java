package dev.tenure;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.KeyStore;
import java.security.cert.Certificate;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.atomic.AtomicInteger;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;

/** Mock replicas with TLS, which grant and renew everything, and a client of them. The lease "silent" is mute. */
final class MockCluster {
    final Client client;
    /** The handshakes that have begun, and the connections that have not ended. */
    final AtomicInteger handshakes = new AtomicInteger();
    final AtomicInteger open = new AtomicInteger();
    volatile long handshakeDelayMillis;
    volatile long renewalDelayMillis;
    volatile long grantDelayMillis;
    volatile boolean rejectsHedges;
    volatile boolean isOverloaded;
    volatile boolean hasNoRoute;
    /** The last segment of the path of each request. */
    private final Queue<String> requests = new ConcurrentLinkedQueue<>();
    private final SSLContext context = SSLContext.getInstance("TLS");

    MockCluster(int replicas, int timeoutSeconds) throws Exception {
        Path secrets = Path.of(System.getenv("TEST_SECRETS"));
        List<Certificate> chain = Pem.certificates("cert", Files.readAllBytes(secrets.resolve("member-1.pem")));
        var key = Pem.key("key", Files.readAllBytes(secrets.resolve("member-1.key")), chain.get(0).getPublicKey());
        var store = KeyStore.getInstance("JKS");
        store.load(null, null);
        store.setKeyEntry("replica", key, new char[0], chain.toArray(Certificate[]::new));
        var keys = KeyManagerFactory.getInstance(KeyManagerFactory.getDefaultAlgorithm());
        keys.init(store, new char[0]);
        context.init(keys.getKeyManagers(), null, null);
        // The certificate is for the host of the real replicas.
        String host = URI.create(System.getenv("TEST_SECURE_URLS").split(",")[0]).getHost();
        var urls = new ArrayList<String>();
        while (urls.size() < replicas) {
            var server = new ServerSocket(0, 50, InetAddress.getByName(host));
            Runner.CLEANUPS.push(server::close);
            String address = host + ":" + server.getLocalPort();
            urls.add("https://" + address);
            Support.background(() -> {
                while (!server.isClosed()) {
                    Socket socket = server.accept();
                    Support.background(() -> serve(socket, address));
                }
            });
        }
        client = Client.builder().urls(urls.toArray(String[]::new)).caFile(secrets.resolve("ca.pem"))
                .timeout(Duration.ofSeconds(timeoutSeconds)).build();
        // A search for the home would add connections.
        client.transport.order.postponeSearch();
        Runner.CLEANUPS.push(client::close);
    }

    int count(String kind) {
        return Collections.frequency(requests, kind);
    }

    private void serve(Socket plain, String address) throws Exception {
        open.incrementAndGet();
        try (plain) {
            handshakes.incrementAndGet();
            Thread.sleep(handshakeDelayMillis);
            Socket socket = context.getSocketFactory().createSocket(plain, null, true);
            var input = new BufferedReader(new InputStreamReader(socket.getInputStream(), StandardCharsets.UTF_8));
            for (String first = input.readLine(); first != null; first = input.readLine()) {
                long length = 0;
                for (String line = input.readLine(); !line.isEmpty(); line = input.readLine()) {
                    length = line.startsWith("Content-Length: ") ? Long.parseLong(line.split(" ")[1]) : length;
                }
                Runner.equal(input.skip(length), length);
                String kind = first.split("[ ?]")[1].replaceAll(".*/", "");
                requests.add(kind);
                if (!kind.equals("silent")) {
                    respond(socket, kind, address);
                }
            }
        } finally {
            open.decrementAndGet();
        }
    }

    private void respond(Socket socket, String kind, String address) throws IOException, InterruptedException {
        if (rejectsHedges && kind.equals("renew") && count("renew") > 1) {
            String error = Json.write(Map.of("error", Map.of("status", "PERMISSION_DENIED", "message", "no")));
            socket.getOutputStream().write(("HTTP/1.1 403 -\r\nContent-Length: " + error.length() + "\r\n\r\n" + error)
                    .getBytes(StandardCharsets.UTF_8));
            return;
        }
        Thread.sleep(kind.equals("renew") ? renewalDelayMillis : kind.equals("acquire") ? grantDelayMillis : 0);
        String body = hasNoRoute ? "" : Json.write(Map.of(
                "header", Map.of(), "outcome", "RELEASED", "bookmark", "1", "overloaded", isOverloaded,
                "granted", Map.of("lease", Map.of("token", "1")),
                "results", List.of(Map.of("renewed", Map.of("duration", "6s"))))) + "\n";
        socket.getOutputStream().write(("HTTP/1.1 " + (body.isEmpty() ? 404 : 200) + " -\r\nTenure-Standby: " + address
                + "\r\nContent-Length: " + body.length() + "\r\n\r\n" + body).getBytes(StandardCharsets.UTF_8));
    }
}
