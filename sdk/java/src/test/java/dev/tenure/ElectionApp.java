package dev.tenure;

import static dev.tenure.FaultyWork.micros;

import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.function.BiConsumer;
import java.util.function.BooleanSupplier;
import java.util.stream.Stream;

/** The application of the election matrix. sdk-tests/README.md describes its arguments and its log. */
final class ElectionApp {
    /** Campaigns until the signal, which is SIGTERM. */
    interface Candidate {
        void run(LeaseBuilder builder, String fault, Duration duration, CompletableFuture<Void> signal)
                throws Exception;

        /** Sends the heartbeats of a node until the signal. */
        default void beat(Client client, String node, Duration duration, CompletableFuture<Void> signal)
                throws Exception {
            throw new UnsupportedOperationException("the older calls have no heartbeats");
        }
    }

    private ElectionApp() {}

    public static void main(String[] args) throws Exception {
        String calls = args.length == 6 ? args[5] : "";
        if (args.length < 5 || args.length > 6 || !calls.matches("|older|released")) {
            throw new IllegalArgumentException(
                    "usage: election-app URLS NAME HOLDER DURATION_MS FAULT [older|released]");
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
            } else if (fault.equals("observe") || fault.equals("lock") || !calls.isEmpty()) {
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
                    observe(client.lease(args[1]).election(), calls.equals("released"));
                } else if (fault.equals("heartbeat")) {
                    candidate(calls).beat(client, args[1], duration, signal);
                } else if (fault.equals("lock")) {
                    lock(client.lease(args[1]).holder(args[2]).duration(duration), duration);
                } else {
                    candidate(calls).run(client.lease(args[1]).holder(args[2]), fault, duration, signal);
                }
            } catch (InterruptedException shutdown) {
                // The older calls end in this way.
            }
            exitCode.complete(signal.isDone() ? 0 : 1);
        } finally {
            exitCode.complete(1);
        }
    }

    private static Candidate candidate(String calls) throws ReflectiveOperationException {
        if (calls.isEmpty()) {
            return (Candidate) Class.forName("dev.tenure.RunUntilApp").getDeclaredConstructor().newInstance();
        }
        return (builder, fault, duration, signal) -> {
            try {
                campaign(builder.duration(duration), new FaultyWork(fault, duration, duration.dividedBy(2)),
                        calls.equals("older"));
            } catch (TenureException failure) {
                if (!fault.equals("close") || !signal.isDone() || failure.kind() != TenureException.Kind.MISUSE) {
                    throw failure;
                }
            }
        };
    }

    /** Finds a method that the SDK of an earlier release lacks. */
    private static Optional<Method> method(Class<?> type, String name) {
        return Stream.of(type.getMethods()).filter(method -> method.getName().equals(name)).findAny();
    }

    /** Starts to print each change of {@code guarded} in the status, if there is a guard and the SDK knows of it. */
    static void reportGuard(Election election) {
        if (System.getenv().getOrDefault("TENURE_GUARD", "").isEmpty()) {
            return;
        }
        Optional<Method> status = method(Election.class, "status");
        status.flatMap(found -> method(found.getReturnType(), "guarded")).ifPresent(guarded -> {
            var reporter = new Thread(new FutureTask<Void>(() -> {
                for (boolean shown = false; ; Thread.sleep(10)) {
                    if (guarded.invoke(status.get().invoke(election)).equals(!shown)) {
                        shown = !shown;
                        System.out.println(shown ? "guarded" : "unguarded");
                    }
                }
            }));
            reporter.setDaemon(true);
            reporter.start();
        });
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

    private static void observe(Election election, boolean isReleased) throws Exception {
        BiConsumer<Optional<Election.Leader>, Boolean> show = (leader, isCurrent) -> System.out.println(isCurrent
                ? "sees " + micros() + " " + leader.map(Election.Leader::token).orElse(0L) : "unknown " + micros());
        Optional<Method> observeStates = method(Election.class, "observeStates");
        System.out.println("observing");
        try {
            if (isReleased || observeStates.isEmpty()) {
                election.observe(leader -> show.accept(leader, true));
            } else {
                observeStates.get().invoke(election, show);
            }
        } catch (InvocationTargetException ended) {
            throw ended.getCause() instanceof Exception cause ? cause : ended;
        }
    }

    private static void campaign(LeaseBuilder builder, FaultyWork faulty, boolean isSafe) throws Exception {
        Optional<Method> releaseOnError = method(LeaseBuilder.class, "releaseOnError");
        if (isSafe && releaseOnError.isPresent()) {
            releaseOnError.get().invoke(builder, false);
        }
        Method run = method(Election.class, isSafe ? "runOnNewThread" : "run")
                .orElse(Election.class.getMethod("run", Election.Work.class));
        Election.Work<RuntimeException> work = lease -> {
            var lost = lease.lost();
            // The lease is asked last, because its answer also updates the future.
            faulty.run(lease.token(), () -> !lost.isDone() || lost.getNow(null) == null || !lease.remaining().isZero(),
                    Thread.currentThread()::isInterrupted);
        };
        System.out.println("campaigning");
        Election election = builder.election();
        reportGuard(election);
        while (true) {
            try {
                run.invoke(election, work);
            } catch (InvocationTargetException ended) {
                if (!(ended.getCause() instanceof LeaseLostException)) {
                    throw ended.getCause() instanceof Exception cause ? cause : ended;
                }
            }
        }
    }
}
