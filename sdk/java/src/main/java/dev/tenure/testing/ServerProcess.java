package dev.tenure.testing;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Comparator;
import java.util.List;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.locks.ReentrantLock;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** The process of a test server, and the shell that sends it signals. */
final class ServerProcess {
    private static final String ARGUMENTS =
            "dev --base-port 0 --temporary --replicas 1 --json --exit-with-parent --log-level warn";
    private static final String HOW_TO_INSTALL = "install tenured with `cargo install --locked --path "
            + "server` in a checkout of Tenure, or set TENURED to the path of that program";
    /**
     * Sends each signal that it reads, and prints the result. Its input ends when the JVM does, however that ends. It
     * then resumes the server, which cannot notice the death of its parent while it is paused.
     */
    private static final String SIGNALLER =
            "trap '' HUP INT TERM PIPE; while read -r name; do kill -s $name $0; echo $?; done; kill -s CONT $0";
    private static final long START_SECONDS = 60;
    private static final long EXIT_SECONDS = 30;
    private static final int MAX_OUTPUT_BYTES = 64 << 10;

    private final Process server;
    private final ReentrantLock signalling = new ReentrantLock();
    private final StringBuffer errors = new StringBuffer();
    private Process signaller;
    private String url;
    private String endpoint;
    private Path dataDir;

    private ServerProcess(Process server) {
        this.server = server;
    }

    static ServerProcess start(String program) throws IOException, InterruptedException {
        var command = new ProcessBuilder(program);
        command.command().addAll(List.of(ARGUMENTS.split(" ")));
        ServerProcess process = null;
        boolean isReady = false;
        try {
            process = new ServerProcess(command.start());
            process.awaitReady();
            isReady = true;
            return process;
        } catch (IOException failure) {
            String message = "cannot start " + program + ": " + failure.getMessage() + "; " + HOW_TO_INSTALL;
            throw new IOException(message, failure);
        } finally {
            if (!isReady && process != null) {
                process.kill();
            }
        }
    }

    String url() {
        return url;
    }

    String endpoint() {
        return endpoint;
    }

    private void awaitReady() throws IOException, InterruptedException {
        server.getOutputStream().close();
        Thread errorReader = startThread(this::readErrors);
        var firstLine = new FutureTask<>(this::readFirstLine);
        startThread(firstLine);
        String line;
        try {
            line = firstLine.get(START_SECONDS, TimeUnit.SECONDS);
        } catch (ExecutionException | TimeoutException failure) {
            throw new IOException("it was not ready within " + START_SECONDS + " s: " + errors.toString().strip());
        }
        if (line.isEmpty()) {
            errorReader.join(TimeUnit.SECONDS.toMillis(1));
            throw new IOException("it exited before it was ready: " + errors.toString().strip());
        }
        url = field(line, "urls");
        endpoint = field(line, "endpoints");
        dataDir = Path.of(field(line, "dataDir"));
        signaller = new ProcessBuilder("/bin/sh", "-c", SIGNALLER, Long.toString(server.pid()))
                .redirectError(ProcessBuilder.Redirect.DISCARD).start();
    }

    private static Thread startThread(Runnable task) {
        var thread = new Thread(task, "tenured-output");
        thread.setDaemon(true);
        thread.start();
        return thread;
    }

    private String readFirstLine() throws IOException {
        var line = new StringBuilder();
        var output = server.inputReader(StandardCharsets.UTF_8);
        for (int next = output.read(); next >= 0 && next != '\n'; next = output.read()) {
            if (line.append((char) next).length() > MAX_OUTPUT_BYTES) {
                break;
            }
        }
        return line.toString();
    }

    /** Keeps the beginning of stderr, and reads the rest so that the server never blocks. */
    private void readErrors() {
        try (var reader = server.errorReader(StandardCharsets.UTF_8)) {
            var buffer = new char[1024];
            for (int count = reader.read(buffer); count >= 0; count = reader.read(buffer)) {
                errors.append(buffer, 0, Math.min(count, MAX_OUTPUT_BYTES - errors.length()));
            }
        } catch (IOException killed) {
            // Killing the server closes the stream.
        }
    }

    /** Returns a string field of a JSON object, or the first string of an array field. */
    private static String field(String json, String name) throws IOException {
        Matcher field = Pattern.compile("\"" + name + "\":\\s*\\[?\\s*\"((?:[^\"\\\\]++|\\\\.)++)\"").matcher(json);
        if (!field.find()) {
            throw new IOException("it printed \"" + json + "\" instead of its addresses");
        }
        return field.group(1).replaceAll("\\\\([\"\\\\/])", "$1");
    }

    void signal(String name) throws IOException {
        signalling.lock();
        try {
            if (!server.isAlive()) {
                throw new IOException("the test server has exited: " + errors.toString().strip());
            }
            signaller.getOutputStream().write((name + "\n").getBytes(StandardCharsets.US_ASCII));
            signaller.getOutputStream().flush();
            if (!"0".equals(signaller.inputReader().readLine())) {
                throw new IOException("cannot send SIG" + name + " to the test server");
            }
        } finally {
            signalling.unlock();
        }
    }

    void kill() {
        if (signaller != null) {
            signaller.destroyForcibly();
        }
        server.destroyForcibly().onExit().completeOnTimeout(server, EXIT_SECONDS, TimeUnit.SECONDS).join();
        if (dataDir != null) {
            try (var files = Files.walk(dataDir)) {
                files.sorted(Comparator.reverseOrder()).forEach(file -> file.toFile().delete());
            } catch (IOException | UncheckedIOException leftOver) {
                // A leftover temporary directory is no reason to fail a test.
            }
        }
    }
}
