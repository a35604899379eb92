package dev.tenure;

import static dev.tenure.Runner.equal;
import static dev.tenure.Runner.fails;

import dev.tenure.testing.TestServer;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;

/** Checks the server for the tests of applications. */
final class TestServerTests {
    /** Uses a server, pauses it, and waits to be killed. */
    static final class Abandoner {
        private Abandoner() {}

        public static void main(String[] args) throws Exception {
            TestServer server = TestServer.start();
            server.client().lease("a").acquire();
            server.pause();
            System.out.println("paused");
            System.in.read();
        }
    }

    private TestServerTests() {}

    public static void aPausedServerIgnoresTheEnvironmentAndExitsWithItsTest() throws Exception {
        Path temporary = Files.createTempDirectory("test-server");
        Runner.CLEANUPS.push(() -> Files.deleteIfExists(temporary));
        ProcessBuilder builder = Support.java(Abandoner.class.getName());
        for (String variable : List.of("TENURE_CA", "TENURE_CERT", "TENURE_KEY", "TENURE_TOKEN_FILE")) {
            builder.environment().put(variable, "missing");
        }
        builder.environment().put("TMPDIR", temporary.toString());
        Process test = Support.start(builder);
        equal(test.inputReader().readLine(), "paused");
        List<ProcessHandle> children = test.children().toList();
        children.forEach(child -> Runner.CLEANUPS.push(child::destroyForcibly));
        equal(List.of(children.size(), temporary.toFile().list().length), List.of(2, 1));
        test.toHandle().destroyForcibly();
        // The server removes its data when it exits.
        Support.eventually(() -> temporary.toFile().list().length == 0);
    }

    public static void aTestServerExplainsItsFailures() throws Exception {
        for (String program : List.of("/missing/tenured", "/bin/sh")) {
            String error = fails(IOException.class, () -> TestServer.start(Path.of(program))).getMessage();
            equal(error.startsWith("cannot start " + program) && error.contains("set TENURED"), true);
        }
        TestServer server = TestServer.start();
        try (server) {
            fails(IllegalStateException.class, () -> server.revoke("free"));
            equal(server.client().lease("held").acquire().token(), server.revoke("held"));
            server.pause();
        }
        server.close();
        fails(IOException.class, server::pause);
        fails(IllegalStateException.class, server::client);
    }
}
