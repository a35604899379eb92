package dev.tenure;

import static dev.tenure.ReplicaTests.LONG;
import static dev.tenure.Runner.equal;
import static dev.tenure.Support.client;
import static dev.tenure.Support.eventually;
import static dev.tenure.Support.logged;
import static dev.tenure.Support.next;
import static dev.tenure.Support.runUntil;
import static dev.tenure.Support.state;

import dev.tenure.ElectionStatus.State;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.Semaphore;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;

/** Checks that only a healthy candidate campaigns and leads. */
final class HealthCheckTests {
    private static final Duration INTERVAL = Duration.ofMillis(20);

    private HealthCheckTests() {}

    public static void aLeaderStepsDownAfterConsecutiveFailures() throws Exception {
        var results = new SynchronousQueue<Boolean>();
        var terms = new LinkedBlockingQueue<Term>();
        Election election = client().lease("check-leader").election().healthCheck(results::take)
                .healthCheckInterval(INTERVAL).healthCheckTimeout(LONG).healthCheckFailures(3);
        runUntil(election, new CompletableFuture<>(), term -> {
            terms.add(term);
            term.awaitCancellation();
        });
        results.put(false);
        results.put(false);
        equal(List.of(election.status().state(), state("check-leader")), List.of(State.UNHEALTHY, "MISSING"));
        results.put(true);
        Term term = next(terms);
        for (boolean result : List.of(false, false, true, false, false)) {
            results.put(result);
        }
        equal(term.awaitCancellation(Duration.ofMillis(300)), false);
        results.put(false);
        // A quick recovery must not hide the failures.
        results.put(true);
        equal(next(terms).token() > term.token(), true);
        equal(term.cancellationCause(), Optional.of(Term.Cause.UNHEALTHY));
        equal(logged("check-leader", "failed"), 3L);
        eventually(() -> logged("check-leader", "passes again") == 3);
    }

    public static void anUnhealthyStandbyLeavesTheQueueAndRejoins() throws Exception {
        Client client = client();
        client.lease("check-standby").duration(LONG).acquire();
        var isSick = new AtomicBoolean();
        Election election = client.lease("check-standby").election().healthCheckInterval(INTERVAL)
                .healthCheckFailures(1000).healthCheck(() -> {
                    if (isSick.get()) {
                        throw new IOException("sick");
                    }
                    return true;
                });
        var run = runUntil(election, new CompletableFuture<>(), term -> {});
        for (boolean sick : List.of(false, true, false)) {
            isSick.set(sick);
            eventually(() -> client.get("check-standby").orElseThrow().waiters() == (sick ? 0 : 1));
            equal(election.status().state(), sick ? State.UNHEALTHY : State.CAMPAIGNING);
            election.checkHealth();
        }
        equal(run.isDone(), false);
    }

    public static void aHungCheckKeepsFailingAndNoOtherStarts() throws Exception {
        var hangs = new AtomicBoolean();
        var hung = new AtomicInteger();
        var gate = new Semaphore(0);
        var terms = new LinkedBlockingQueue<Term>();
        Election election = client().lease("check-hung").election().healthCheckInterval(INTERVAL)
                .healthCheckTimeout(Duration.ofSeconds(1)).healthCheckFailures(5).healthCheck(() -> {
                    if (hangs.get()) {
                        hung.incrementAndGet();
                        gate.acquireUninterruptibly();
                    }
                    return true;
                });
        runUntil(election, new CompletableFuture<>(), term -> {
            terms.add(term);
            term.awaitCancellation();
        });
        Term term = next(terms);
        hangs.set(true);
        eventually(() -> state("check-hung").equals("FREE"));
        equal(List.of(hung.get(), election.status().state()), List.of(1, State.UNHEALTHY));
        hangs.set(false);
        gate.release();
        equal(next(terms).token() > term.token(), true);
    }
}
