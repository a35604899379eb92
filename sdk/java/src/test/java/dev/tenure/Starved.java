package dev.tenure;

import static dev.tenure.Runner.equal;

import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Semaphore;

/** A holder whose process runs out of "threads" or "descriptors". It prints "kept", and the reason of the end. */
final class Starved {
    /** The bytes of a stack, with which the process must be started. */
    static final long STACK = 512 << 20;
    private static final Duration DURATION = Duration.ofSeconds(5);

    public static void main(String[] args) throws Exception {
        Path secrets = Path.of(System.getenv("TEST_SECRETS"));
        Client client = Client.builder().urls(System.getenv("TEST_SECURE_URLS")).timeout(Duration.ofSeconds(30))
                .caFile(secrets.resolve("ca.pem")).tokenFile(secrets.resolve("token")).build();
        LeaseBuilder request = client.lease("without-" + args[0]).duration(DURATION);
        if (args[0].equals("threads")) {
            workWithoutThreads(client, request);
        } else {
            holdWithoutDescriptors(request);
        }
    }

    private static void workWithoutThreads(Client client, LeaseBuilder request) throws Exception {
        var told = new CompletableFuture<String>();
        Runner.fails(LeaseLostException.class, () -> request.runOnce(Instant.ofEpochSecond(1), lease -> {
            lease.lost().thenAccept(loss -> told.complete(loss.reason()));
            // A limit of processes would not bind root.
            long pages = Long.parseLong(Files.readString(Path.of("/proc/self/statm")).split(" ")[0]);
            limit("--as=" + (pages * 4096 + STACK / 2));
            for (int taken = 0; Threads.tryStart(new Semaphore(0)::acquireUninterruptibly); taken++) {
                equal(taken < 100, true);
            }
            Thread.sleep(DURATION.toMillis());
            lease.check();
            System.out.println("kept");
            client.revoke(lease.name(), lease.token());
            Thread.sleep(Long.MAX_VALUE);
        }));
        System.out.println(told.get());
    }

    private static void holdWithoutDescriptors(LeaseBuilder request) throws Exception {
        Lease lease = request.acquire();
        // The waiter will warn, and the logging of the JDK reads files when it is first used.
        request.prepare().client().transport.warnings.warn("start", "this process gives up its descriptors");
        limit("--nofile=0:");
        Cutoff.after(DURATION.toNanos(), Thread.currentThread()::interrupt);
        try {
            request.acquire();
        } catch (InterruptedException waited) {
            lease.check();
            System.out.println("kept");
        }
        lease.hold.release();
        System.out.println(lease.lost().get().reason());
    }

    private static void limit(String option) throws Exception {
        String pid = String.valueOf(ProcessHandle.current().pid());
        if (new ProcessBuilder("prlimit", "--pid", pid, option).inheritIO().start().waitFor() != 0) {
            throw new IllegalStateException("prlimit has failed");
        }
    }
}
