package dev.tenure;

import static dev.tenure.Runner.equal;

import java.io.BufferedReader;
import java.io.IOException;
import java.net.StandardProtocolFamily;
import java.net.UnixDomainSocketAddress;
import java.nio.channels.Channels;
import java.nio.channels.ServerSocketChannel;
import java.nio.channels.SocketChannel;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.CopyOnWriteArrayList;

/** Records what the SDK tells {@code tenure guard}. It is frozen until {@link #serve} is called. */
final class MockGuard {
    static final String ACCEPTS = "{\"guarded\":true}\n";

    final Queue<Json> lines = new ConcurrentLinkedQueue<>();
    final List<SocketChannel> connections = new CopyOnWriteArrayList<>();
    private final Path path;
    private final ServerSocketChannel listener = ServerSocketChannel.open(StandardProtocolFamily.UNIX);

    MockGuard(Path path) throws IOException {
        this.path = path;
        listener.bind(UnixDomainSocketAddress.of(path), 1);
        Runner.CLEANUPS.push(this::close);
    }

    MockGuard serve(String answer) {
        Support.background(() -> {
            while (true) {
                SocketChannel connection = listener.accept();
                connections.add(connection);
                Support.background(() -> {
                    connection.write(StandardCharsets.UTF_8.encode(answer));
                    new BufferedReader(Channels.newReader(connection, StandardCharsets.UTF_8)).lines()
                            .forEach(line -> lines.add(Json.parse(line)));
                });
            }
        });
        return this;
    }

    void say(String text) throws IOException {
        connections.get(0).write(StandardCharsets.UTF_8.encode(text));
    }

    /** Returns this field of all lines that have it. */
    List<String> values(String field) {
        return lines.stream().filter(line -> line.has(field)).map(line -> line.text(field)).toList();
    }

    /** Waits until this many requests have been added and dropped, each once. */
    void awaitDrops(int count) throws Exception {
        Support.eventually(() -> values("drop").size() >= count);
        equal(values("add").size(), count);
        equal(values("drop").stream().sorted().toList(), values("add").stream().sorted().toList());
    }

    void close() throws IOException {
        listener.close();
        Files.deleteIfExists(path);
        for (SocketChannel connection : connections) {
            connection.close();
        }
    }
}
