package dev.tenure;

import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.time.Duration;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import java.util.function.BiConsumer;
import java.util.stream.Stream;

/** The application of the election matrix. sdk-tests/README.md describes its arguments and its log. */
record ElectionApp(String fault, Duration duration) implements Election.Work<RuntimeException> {
    private static final long STEP_MICROS =
            1000 * Long.parseLong(System.getenv().getOrDefault("ELECTION_STEP_MS", "10"));

    public static void main(String[] args) throws Exception {
        if (args.length < 5) {
            throw new IllegalArgumentException("usage: election-app URLS NAME HOLDER DURATION_MS FAULT [released]");
        }
        var exitCode = new CompletableFuture<Integer>();
        Thread main = Thread.currentThread();
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            main.interrupt();
            Runtime.getRuntime().halt(exitCode.completeOnTimeout(1, 2, TimeUnit.MINUTES).join());
        }));
        var app = new ElectionApp(args[4], Duration.ofMillis(Long.parseLong(args[3])));
        try (Client client = Client.builder().urls(args[0].split(",")).build()) {
            if (app.fault.equals("observe")) {
                observe(client.lease(args[1]).election(), args.length > 5);
            } else {
                app.campaign(client.lease(args[1]).holder(args[2]).duration(app.duration), args.length == 5);
            }
        } catch (InterruptedException shutdown) {
            System.out.println("shut down");
            exitCode.complete(0);
        } finally {
            exitCode.complete(1);
        }
    }

    /** Finds a method that the SDK of an earlier release lacks. */
    private static Optional<Method> method(Class<?> type, String name) {
        return Stream.of(type.getMethods()).filter(method -> method.getName().equals(name)).findAny();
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

    private void campaign(LeaseBuilder builder, boolean isSafe) throws Exception {
        Optional<Method> releaseOnError = method(LeaseBuilder.class, "releaseOnError");
        if (isSafe && releaseOnError.isPresent()) {
            releaseOnError.get().invoke(builder, false);
        }
        Method run = method(Election.class, isSafe ? "runOnNewThread" : "run")
                .orElse(Election.class.getMethod("run", Election.Work.class));
        System.out.println("campaigning");
        while (true) {
            try {
                run.invoke(builder.election(), this);
            } catch (InvocationTargetException ended) {
                if (!(ended.getCause() instanceof LeaseLostException)) {
                    throw ended.getCause() instanceof Exception cause ? cause : ended;
                }
            }
        }
    }

    @Override
    public void run(Lease lease) throws InterruptedException {
        long elected = micros();
        if (fault.equals("panic")) {
            new Thread(() -> uninterruptibleStep(lease.token())).start();
            Thread.sleep(100);
            throw new IllegalStateException("the work has failed");
        }
        var lost = lease.lost();
        while (!Thread.currentThread().isInterrupted()) {
            long now = micros();
            // The lease is asked last, because its answer also updates the future.
            if (!lost.isDone() || lost.getNow(null) == null || !lease.remaining().isZero()) {
                System.out.println("working " + now + " " + lease.token());
            }
            if (fault.equals("block") && now - elected > 300_000) {
                while (micros() - now < STEP_MICROS) {
                    Thread.onSpinWait();
                }
            } else {
                LockSupport.parkNanos(STEP_MICROS * 1000);
            }
        }
        if (fault.equals("slow-stop")) {
            System.out.println("stopping");
            new CompletableFuture<>().completeOnTimeout(null, duration.toMillis() / 2, TimeUnit.MILLISECONDS).join();
        }
    }

    private void uninterruptibleStep(long token) {
        for (long end = micros() + duration.toMillis() * 1000 / 4; micros() < end; ) {
            System.out.println("working " + micros() + " " + token);
            LockSupport.parkNanos(STEP_MICROS * 1000);
        }
    }

    private static long micros() {
        return ChronoUnit.MICROS.between(Instant.EPOCH, Instant.now());
    }
}
