package dev.tenure;

import static dev.tenure.ReplicaTests.LONG;
import static dev.tenure.Runner.equal;
import static dev.tenure.Runner.fails;
import static dev.tenure.Support.background;
import static dev.tenure.Support.client;
import static dev.tenure.Support.eventually;
import static dev.tenure.Support.failure;
import static dev.tenure.Support.logged;
import static dev.tenure.Support.runUntil;
import static dev.tenure.Support.state;

import java.io.IOException;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Semaphore;

/** Checks that closing a client releases no lease while its work runs. */
final class CloseTests {
    private static final Instant DUE = Instant.ofEpochSecond(1);

    private CloseTests() {}

    public static void closingWaitsForEachKindOfWork() throws Exception {
        Client client = client();
        var started = new CountDownLatch(2);
        var gate = new Semaphore(0);
        Runnable step = () -> {
            started.countDown();
            gate.acquireUninterruptibly();
        };
        // The time to stop keeps close waiting on a busy machine.
        Election election = client.lease("close-until").duration(LONG).stopBefore(Duration.ofSeconds(20)).election();
        var given = new CompletableFuture<Term>();
        var job = background(
                () -> client.lease("close-job").duration(LONG).runOnce(DUE, lease -> step.run()));
        var until = runUntil(election, new CompletableFuture<>(), term -> {
            given.complete(term);
            step.run();
        });
        client.lease("close-plain").duration(LONG).acquire();
        started.await();
        var closing = background(client::close);
        eventually(() -> state("close-plain").equals("FREE"));
        List<String> names = List.of("close-job", "close-until");
        for (String name : names) {
            equal(state(name), "HELD");
        }
        equal(List.of(closing.isDone(), election.isLeader(), given.get().isLeader(), given.get().cancellationCause()),
                List.of(false, false, false, Optional.of(Term.Cause.SHUTDOWN)));
        gate.release(2);
        closing.get();
        for (String name : names) {
            equal(List.of(state(name), logged(name)), List.of("FREE", 0L));
        }
        // The job may have returned because it was told to stop, so another process must be able to repeat it.
        equal(((LeaseLostException) failure(job)).reason(), "RELEASED");
        equal(client().lease("close-job").runOnce(DUE, lease -> {}), true);
        until.get();
    }

    public static void closingGivesUpOnSlowWorkAndNeverReleasesItsLease() throws Exception {
        Client client = client();
        var started = new CountDownLatch(1);
        var gate = new Semaphore(0);
        var run = background(() -> client.lease("close-slow").duration(LONG).runOnce(DUE, lease -> {
            started.countDown();
            gate.acquireUninterruptibly();
        }));
        started.await();
        client.close();
        gate.release();
        equal(failure(run).getClass(), LeaseLostException.class);
        client.close();
        equal(List.of(state("close-slow"), logged("close-slow", "left to expire")), List.of("HELD", 1L));
    }

    public static void workThatClosesItsClientLetsItsLeaseExpire() throws Exception {
        Client runner = client();
        fails(LeaseLostException.class, () -> runner.lease("close-self").duration(LONG).runOnce(DUE, lease -> {
            runner.close();
        }));
        Client client = client();
        client.lease("close-own").duration(LONG).election().runUntil(new CompletableFuture<>(), term -> client.close());
        equal(List.of(state("close-self"), state("close-own")), List.of("HELD", "HELD"));
    }

    public static void workThatFailsAtCloseKeepsTheRuleForErrors() throws Exception {
        Client client = client();
        var started = new CountDownLatch(1);
        var run = runUntil(client.lease("close-fail").duration(LONG).election(), new CompletableFuture<>(), term -> {
            started.countDown();
            term.awaitCancellation();
            while (term.isLeader()) {
                Thread.onSpinWait();
            }
            throw new IOException("the cleanup fails");
        });
        started.await();
        client.close();
        run.get();
        equal(state("close-fail"), "HELD");
    }
}
