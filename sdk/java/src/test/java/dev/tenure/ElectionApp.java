package dev.tenure;

import static dev.tenure.FaultyWork.micros;

import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.function.BooleanSupplier;

/** The application of the election matrix. sdk-tests/README.md describes its arguments and its log. */
final class ElectionApp {
    private ElectionApp() {}

    public static void main(String[] args) throws Exception {
        if (args.length != 5) {
            throw new IllegalArgumentException("usage: election-app URLS NAME HOLDER DURATION_MS FAULT");
        }
        String fault = args[4];
        Duration duration = Duration.ofMillis(Long.parseLong(args[3]));
        var signal = new CompletableFuture<Void>();
        var exitCode = new CompletableFuture<Integer>();
        Client client = Client.builder().urls(args[0].split(",")).build();
        Thread main = Thread.currentThread();
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            signal.complete(null);
            if (fault.equals("close")) {
                client.close();
            } else if (fault.equals("observe") || fault.equals("lock")) {
                main.interrupt();
            }
            int code = exitCode.completeOnTimeout(1, 10, TimeUnit.MINUTES).join();
            if (code == 0) {
                System.out.println("shut down");
            }
            Runtime.getRuntime().halt(code);
        }));
        try {
            try (client) {
                if (fault.equals("observe")) {
                    observe(client.lease(args[1]).election());
                } else if (fault.equals("heartbeat")) {
                    beat(client, args[1], duration, signal);
                } else if (fault.equals("lock")) {
                    lock(client.lease(args[1]).holder(args[2]).duration(duration), duration);
                } else {
                    lead(client.lease(args[1]).holder(args[2]), fault, duration, signal);
                }
            } catch (InterruptedException shutdown) {
                // An observer and a lock end in this way.
            }
            exitCode.complete(signal.isDone() ? 0 : 1);
        } finally {
            exitCode.complete(1);
        }
    }

    /** Starts to print each change of {@code guarded} in the status, if there is a guard. */
    private static void reportGuard(Election election) {
        if (System.getenv().getOrDefault("TENURE_GUARD", "").isEmpty()) {
            return;
        }
        var reporter = new Thread(new FutureTask<Void>(() -> {
            for (boolean shown = false; ; Thread.sleep(10)) {
                if (election.status().guarded() != shown) {
                    shown = !shown;
                    System.out.println(shown ? "guarded" : "unguarded");
                }
            }
        }));
        reporter.setDaemon(true);
        reporter.start();
    }

    /** Works under a plain lock until an interrupt, and acquires it again after each loss. */
    private static void lock(LeaseBuilder builder, Duration duration) throws InterruptedException {
        var work = new FaultyWork("lock", duration, Duration.ZERO);
        System.out.println("campaigning");
        while (!Thread.interrupted()) {
            try (Lease lease = builder.acquire()) {
                BooleanSupplier holds = () -> !lease.remaining().isZero();
                work.run(lease.token(), holds, () -> !holds.getAsBoolean() || Thread.currentThread().isInterrupted());
            }
        }
    }

    private static void observe(Election election) throws InterruptedException {
        System.out.println("observing");
        election.observeStates((leader, isCurrent) -> System.out.println(isCurrent
                ? "sees " + micros() + " " + leader.map(Election.Leader::token).orElse(0L) : "unknown " + micros()));
    }

    private static void lead(LeaseBuilder builder, String fault, Duration duration, CompletableFuture<Void> signal)
            throws InterruptedException {
        Election election = (duration.toMillis() == 15_000 ? builder : builder.duration(duration)).election();
        if (fault.equals("sick")) {
            Path file = Path.of(System.getenv("ELECTION_SICK_FILE"));
            election.healthCheck(() -> !Files.exists(file));
        }
        var work = new FaultyWork(fault, duration, duration.dividedBy(4));
        System.out.println("campaigning");
        reportGuard(election);
        try {
            election.runUntil(fault.equals("close") ? new CompletableFuture<>() : signal, term -> work.run(
                    term.token(), () -> leads(election, term, fault, signal), term::isCancelled));
        } catch (StillRunningException stuck) {
            if (!fault.equals("stuck")) {
                throw stuck;
            }
            System.out.println("still running");
            while (isHealthy(election)) {
                Thread.sleep(10);
            }
            System.out.println("unhealthy");
            Thread.sleep(Long.MAX_VALUE);
        }
    }

    private static void beat(Client client, String node, Duration duration, CompletableFuture<Void> signal)
            throws Exception {
        Heartbeat heartbeat = client.heartbeat(node).duration(duration).start();
        signal.join();
        heartbeat.stop();
    }

    private static boolean leads(Election election, Term term, String fault, CompletableFuture<Void> signal) {
        if (fault.equals("stuck") && !isHealthy(election) && !signal.isDone()) {
            System.err.println("checkHealth has failed before the shutdown");
            Runtime.getRuntime().halt(1);
        }
        return !term.isCancelled() || term.isLeader() || election.isLeader();
    }

    private static boolean isHealthy(Election election) {
        try {
            election.checkHealth();
            return true;
        } catch (StillRunningException stuck) {
            return false;
        }
    }
}
