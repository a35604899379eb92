package dev.tenure;

import static dev.tenure.Runner.equal;
import static dev.tenure.Runner.fails;
import static dev.tenure.Runner.spawn;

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
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Future;

/** Checks the names in certificates, and the forms of HTTP that proxies send and replicas do not. */
final class ConnectionTests {
    private static final String BODY = "{\"header\":{},\n\"lease\":{\"holder\":\"größe\"}}";
    private static final String CHUNKED = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n";
    /** The body with one character for each byte. */
    private static final String BYTES = new String(BODY.getBytes(StandardCharsets.UTF_8), StandardCharsets.ISO_8859_1);
    private static final String WHOLE = "HTTP/1.1 200 OK\r\ncontent-length: " + BYTES.length() + "\r\n\r\n" + BYTES;

    /** Returns the file that stands for the name server in these tests. */
    static Path hostsFile() {
        return Path.of(System.getProperty("java.class.path"), "hosts");
    }

    public static void answersOfEveryFramingAreReadOnOneConnection() throws Exception {
        var chunks = new StringBuilder(CHUNKED);
        BYTES.chars().forEach(each -> chunks.append("1;x=y\r\n").append((char) each).append("\r\n"));
        List<String> answers = List.of(WHOLE, "HTTP/1.1 103 Early Hints\r\n\r\n" + WHOLE,
                chunks + "0\r\nTrailer: 1\r\n\r\n", "HTTP/1.0 200 OK\r\n\r\n" + BYTES);
        try (var server = listen(); Client client = client(server, "")) {
            serve(server, answers);
            for (int count = 0; count < answers.size(); count++) {
                equal(client.get("a").orElseThrow().holder(), "größe");
            }
        }
    }

    public static void anAnswerThatIsCutOffOrMalformedIsRepeated() throws Exception {
        for (String answer : List.of("", "HTTP", "HTTP/1.1 2x0\r\n\r\n", WHOLE.substring(0, WHOLE.length() - 1),
                CHUNKED + "-1\r\n", CHUNKED + "5\r\n{", "HTTP/1.1 200 OK\r\n" + "a: b\r\n".repeat(300))) {
            try (var server = listen(); Client client = client(server, "")) {
                Future<String> holder = spawn(() -> client.get("a").orElseThrow().holder());
                serve(server, List.of(answer)).get();
                serve(server, List.of(WHOLE)).get();
                equal(holder.get(), "größe");
            }
        }
    }

    public static void thePasswordOfAUrlIsSentToAProxy() throws Exception {
        try (var server = listen(); Client client = client(server, "app:a%2Fb+c@")) {
            Future<List<String>> head = serve(server, List.of(WHOLE));
            client.get("a");
            equal(head.get().contains("Authorization: Basic YXBwOmEvYitj"), true);
        }
    }

    public static void aHostWithAnUnderscoreNeedsACertificateForItsName() throws Exception {
        URI replica = URI.create(System.getenv("TEST_SECURE_URLS").split(",")[0]);
        Files.writeString(hostsFile(), replica.getHost() + " shop_tenure shop-tenure\n");
        for (String host : List.of("shop_tenure", "shop-tenure")) {
            try (Client client = Client.builder().urls("https://" + host + ":" + replica.getPort())
                    .caFile(Path.of(System.getenv("TEST_SECRETS"), "ca.pem")).timeout(Duration.ofMinutes(5)).build()) {
                equal(fails(TenureException.class, () -> client.get("a")).getMessage().contains("another host"), true);
            }
        }
    }

    private static ServerSocket listen() throws IOException {
        return new ServerSocket(0, 50, InetAddress.getByName("127.0.0.1"));
    }

    private static Client client(ServerSocket server, String user) {
        return Client.builder().urls("http://" + user + "127.0.0.1:" + server.getLocalPort()).build();
    }

    /** Accepts one connection, gives each of its requests an answer, and returns the lines of the requests. */
    private static Future<List<String>> serve(ServerSocket server, List<String> answers) {
        return spawn(() -> {
            var lines = new ArrayList<String>();
            try (Socket socket = server.accept()) {
                var input = new BufferedReader(new InputStreamReader(socket.getInputStream(), StandardCharsets.UTF_8));
                for (String answer : answers) {
                    for (String line = input.readLine(); !line.isEmpty(); line = input.readLine()) {
                        lines.add(line);
                    }
                    socket.getOutputStream().write(answer.getBytes(StandardCharsets.ISO_8859_1));
                }
            }
            return lines;
        });
    }
}
