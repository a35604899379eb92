package dev.tenure;

import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Queue;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.logging.Handler;
import java.util.logging.LogRecord;
import java.util.logging.Logger;

/** Helpers of the tests that run in parallel. Each of those tests uses its own lease names. */
final class Support {
    /** A log message with this text makes the logger throw. */
    static final String BREAKS_LOGGER = "breaks-logger";
    static final Duration SHORT = Duration.ofSeconds(3);
    /** Long enough for a busy machine. Its renewals are 0.8 s apart under runUntil. */
    static final Duration MEDIUM = Duration.ofSeconds(6);
    private static final long PATIENCE_SECONDS = 45;
    private static final Logger LOGGER = Logger.getLogger("dev.tenure");
    private static final Queue<String> MESSAGES = new ConcurrentLinkedQueue<>();

    static {
        LOGGER.addHandler(new Handler() {
            @Override
            public void publish(LogRecord entry) {
                MESSAGES.add(entry.getMessage());
                if (entry.getMessage().contains(BREAKS_LOGGER)) {
                    throw new AssertionError("the logger fails");
                }
            }

            @Override
            public void flush() {}

            @Override
            public void close() {}
        });
    }

    private Support() {}

    static Client client() {
        return ReplicaTests.connect(ReplicaTests.URLS);
    }

    /** Returns the number of log messages that contain all these texts. */
    static long logged(String... texts) {
        return MESSAGES.stream().filter(message -> List.of(texts).stream().allMatch(message::contains)).count();
    }

    static String state(String lease) throws InterruptedException {
        try (Client client = Client.builder().build()) {
            return client.get(lease).map(LeaseInfo::state).orElse("MISSING");
        }
    }

    static void eventually(Callable<Boolean> condition) throws Exception {
        for (long end = Clock.now() + PATIENCE_SECONDS * Clock.SECOND; !condition.call(); Thread.sleep(20)) {
            if (Clock.now() > end) {
                throw new AssertionError("the condition has not come true");
            }
        }
    }

    static <T> T next(BlockingQueue<T> queue) throws InterruptedException {
        T next = queue.poll(PATIENCE_SECONDS, TimeUnit.SECONDS);
        if (next == null) {
            throw new AssertionError("nothing has arrived");
        }
        return next;
    }

    static Future<Void> background(Runner.Action action) {
        return Runner.spawn(() -> {
            action.run();
            return null;
        });
    }

    static Future<Void> runUntil(Election election, CompletableFuture<Void> shutdown, Term.Work<Exception> work) {
        Runner.CLEANUPS.push(() -> shutdown.complete(null));
        return background(() -> election.runUntil(shutdown, work));
    }

    static Throwable failure(Future<?> call) throws Exception {
        return Runner.fails(ExecutionException.class, call::get).getCause();
    }

    /** Prepares a JVM with the classes of the tests. */
    static ProcessBuilder java(String... arguments) {
        var command = new ArrayList<>(List.of(
                "java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", System.getProperty("java.class.path")));
        command.addAll(List.of(arguments));
        return new ProcessBuilder(command);
    }

    static Process start(ProcessBuilder builder) throws IOException {
        Process process = builder.redirectError(ProcessBuilder.Redirect.INHERIT).start();
        Runner.CLEANUPS.push(process::destroyForcibly);
        return process;
    }

    /** Prepares the command line, which is beside the server. */
    static ProcessBuilder tenure(String endpoint, String... arguments) {
        var builder = new ProcessBuilder(Path.of(System.getenv("TENURED")).resolveSibling("tenure").toString());
        builder.command().addAll(List.of("--endpoints", endpoint));
        builder.command().addAll(List.of(arguments));
        return builder;
    }
}
