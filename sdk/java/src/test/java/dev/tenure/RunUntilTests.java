package dev.tenure;

import static dev.tenure.ReplicaTests.LONG;
import static dev.tenure.Runner.equal;
import static dev.tenure.Runner.fails;
import static dev.tenure.Support.MEDIUM;
import static dev.tenure.Support.SHORT;
import static dev.tenure.Support.background;
import static dev.tenure.Support.client;
import static dev.tenure.Support.eventually;
import static dev.tenure.Support.failure;
import static dev.tenure.Support.logged;
import static dev.tenure.Support.next;
import static dev.tenure.Support.runUntil;
import static dev.tenure.Support.state;

import dev.tenure.ElectionStatus.State;
import dev.tenure.Term.Cause;
import dev.tenure.testing.TestServer;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicInteger;

/** Checks how runUntil starts, supervises and ends its terms. */
final class RunUntilTests {
    private RunUntilTests() {}

    public static void aShutdownReleasesOnlyAfterTheWork() throws Exception {
        Election election = client().lease("until-shutdown").holder("me").election();
        equal(List.of(election.status().state(), election.leader()), List.of(State.IDLE, Optional.empty()));
        var shutdown = new CompletableFuture<Void>();
        var cause = new CompletableFuture<Optional<Cause>>();
        election.runUntil(shutdown, term -> {
            term.publish(new byte[] {1});
            equal(election.leader(), Optional.of(new Election.Leader("me", term.token(), new byte[] {1})));
            equal(election.status().token().getAsLong(), term.token());
            equal(election.status().remaining().toMillis() <= 10_000, true);
            equal(fails(TenureException.class, () -> election.runUntil(shutdown, other -> {})).kind(),
                    TenureException.Kind.MISUSE);
            shutdown.completeExceptionally(new IOException());
            term.awaitCancellation();
            // No late interrupt disturbs the cleanup.
            Thread.sleep(300);
            equal(List.of(term.isLeader(), election.isLeader(), state("until-shutdown")), List.of(true, true, "HELD"));
            term.publish(new byte[] {2});
            cause.complete(term.cancellationCause());
        });
        equal(cause.getNow(null), Optional.of(Cause.SHUTDOWN));
        equal(List.of(state("until-shutdown"), election.status().state(), election.status().terms()),
                List.of("FREE", State.IDLE, 1L));
    }

    public static void aShutdownBeforeTheCallSendsNothing() throws Exception {
        var calls = new AtomicInteger();
        client().lease("until-never").election().onStopped(calls::incrementAndGet)
                .healthCheck(() -> calls.incrementAndGet() > 0)
                .runUntil(CompletableFuture.completedStage(null), term -> calls.incrementAndGet());
        equal(List.of(calls.get(), state("until-never")), List.of(0, "MISSING"));
    }

    public static void aCandidateThatHasReportedLeadingCallsOnStopped() throws Exception {
        var client = client();
        // The shutdown races with the start of the work, so one round proves little.
        for (int round = 0; round < 50; round++) {
            var calls = new AtomicInteger();
            Election election = client.lease("until-leading").election().onStopped(calls::incrementAndGet);
            var shutdown = new CompletableFuture<Void>();
            var running = runUntil(election, shutdown, Term::awaitCancellation);
            long deadline = Clock.now() + 30 * Clock.SECOND;
            while (!election.isLeader() && Clock.now() < deadline) {
                Thread.yield();
            }
            shutdown.complete(null);
            running.get();
            equal(List.of(calls.get(), election.status().terms()), List.of(1, 1L));
        }
    }

    public static void aStandbyLeavesTheQueueAtAnyKindOfShutdown() throws Exception {
        Client other = client();
        other.lease("until-standby").duration(LONG).acquire();
        for (String kind : List.of("future", "interrupt", "close")) {
            Client client = client();
            Election election = client.lease("until-standby").election();
            var shutdown = new CompletableFuture<Void>();
            var caller = new CompletableFuture<Thread>();
            var run = background(() -> {
                caller.complete(Thread.currentThread());
                election.runUntil(shutdown, term -> equal("a term", "none"));
            });
            eventually(() -> other.get("until-standby").orElseThrow().waiters() == 1);
            equal(election.status().state(), State.CAMPAIGNING);
            if (kind.equals("interrupt")) {
                caller.get().interrupt();
                equal(failure(run).getClass(), InterruptedException.class);
            } else {
                Runnable stop = kind.equals("close") ? client::close : () -> shutdown.complete(null);
                stop.run();
                run.get();
            }
            equal(other.get("until-standby").orElseThrow().waiters(), 0);
        }
    }

    public static void anInterruptedCallerWaitsForTheWork() throws Exception {
        Thread caller = Thread.currentThread();
        var cleanups = new AtomicInteger();
        Election election = client().lease("until-interrupt").election();
        fails(InterruptedException.class, () -> election.runUntil(new CompletableFuture<>(), term -> {
            caller.interrupt();
            try {
                Thread.sleep(Long.MAX_VALUE);
            } catch (InterruptedException cancelled) {
                Thread.sleep(200);
                cleanups.incrementAndGet();
            }
        }));
        equal(List.of(cleanups.get(), state("until-interrupt"), Thread.interrupted()), List.of(1, "FREE", false));
    }

    public static void workThatReturnsEndsTheCallAndCancelsItsTerm() throws Exception {
        var given = new CompletableFuture<Term>();
        var leaders = new LinkedBlockingQueue<Long>();
        client().lease("until-return").election().onNewLeader(leader -> leaders.add(leader.token()))
                .runUntil(new CompletableFuture<>(), given::complete);
        Term term = given.get();
        equal(List.of(term.cancellationCause(), term.isLeader(), state("until-return"), next(leaders)),
                List.of(Optional.of(Cause.WORK_ENDED), false, "FREE", term.token()));
    }

    public static void workThatThrowsFailsTheCallAndLetsTheLeaseExpire() throws Exception {
        Client client = client();
        Lease foreign = client.lease("until-foreign").acquire();
        foreign.release();
        var thrown = List.of(new IOException(), new InterruptedException(), new StackOverflowError(),
                fails(LeaseLostException.class, foreign::check));
        for (Throwable each : thrown) {
            Election election = client.lease("until-throw-" + thrown.indexOf(each)).duration(LONG).election();
            equal(failure(runUntil(election, new CompletableFuture<>(), term -> {
                if (each instanceof Error error) {
                    throw error;
                }
                throw (Exception) each;
            })), each);
            equal(election.isLeader(), false);
        }
        client.close();
        for (int at = 0; at < thrown.size(); at++) {
            equal(state("until-throw-" + at), "HELD");
        }
    }

    public static void aLossOrAYieldIsFollowedByAnotherTerm() throws Exception {
        Client client = client();
        var terms = new LinkedBlockingQueue<Term>();
        var leaders = new LinkedBlockingQueue<Long>();
        var stops = new AtomicInteger();
        var shutdown = new CompletableFuture<Void>();
        Election election = client.lease("until-again").duration(MEDIUM).election().onStopped(() -> {
            stops.incrementAndGet();
            throw new IllegalStateException("a callback fails");
        }).onNewLeader(leader -> {
            leaders.add(leader.token());
            throw new AssertionError("a callback fails");
        });
        var run = runUntil(election, shutdown, term -> {
            terms.add(term);
            term.awaitCancellation();
            if (!term.isLeader()) {
                throw new IOException("the loss has caused this");
            }
        });
        Term first = next(terms);
        client.revoke("until-again", first.token());
        Term second = next(terms);
        client.requestYield("until-again");
        Term third = next(terms);
        shutdown.complete(null);
        run.get();
        equal(List.of(first.cancellationCause().get(), second.cancellationCause().get(), stops.get()),
                List.of(Cause.LOST, Cause.YIELD, 3));
        equal(List.of(next(leaders), next(leaders), next(leaders)),
                List.of(first.token(), second.token(), third.token()));
        equal(List.of(leaders.size(), logged("until-again", "cancelled work")), List.of(0, 1L));
    }

    public static void stuckWorkIsGivenUpAndBlocksTheNextRun() throws Exception {
        Client client = client();
        var stops = new AtomicInteger();
        Election election = client.lease("until-stuck").duration(SHORT).election().onStopped(stops::incrementAndGet);
        var shutdown = new CompletableFuture<Void>();
        var gate = new Semaphore(0);
        var stuck = fails(StillRunningException.class, () -> election.runUntil(shutdown, term -> {
            election.checkHealth();
            shutdown.complete(null);
            gate.acquireUninterruptibly();
        }));
        equal(List.of(election.isLeader(), election.status().state(), stops.get()), List.of(false, State.STOPPING, 1));
        equal(fails(StillRunningException.class, election::checkHealth).token(), stuck.token());
        election.checkHealth(LONG);
        eventually(() -> logged("until-stuck", "has not stopped") == 1);
        var later = runUntil(election, new CompletableFuture<>(), term -> {});
        eventually(() -> state("until-stuck").equals("EXPIRED"));
        Thread.sleep(500);
        equal(List.of(later.isDone(), state("until-stuck")), List.of(false, "EXPIRED"));
        gate.release();
        later.get();
        election.checkHealth();
    }

    public static void anInterruptedWaitIsNoProofThatTheWorkHasStopped() throws Exception {
        var shutdown = new CompletableFuture<Void>();
        client().lease("until-join").duration(LONG).election().runUntil(shutdown, term -> {
            shutdown.complete(null);
            // This stands for a wait for threads that still work.
            Thread.sleep(Long.MAX_VALUE);
        });
        equal(state("until-join"), "HELD");
    }

    public static void aCheckLeavesNoInterruptAndAHungOnStoppedNoWait() throws Exception {
        var shutdown = new CompletableFuture<Void>();
        var hung = new Semaphore(0);
        client().lease("until-hung").duration(LONG).stopBefore(SHORT.dividedBy(3)).election()
                .onStopped(hung::acquireUninterruptibly).runUntil(shutdown, term -> {
                    shutdown.complete(null);
                    equal(term.isCancelled(), true);
                    Thread.sleep(100);
                });
        equal(state("until-hung"), "FREE");
        hung.release();
    }

    public static void aCleanupThatIsInterruptedAgainLetsTheLeaseExpire() throws Exception {
        var shutdown = new CompletableFuture<Void>();
        client().lease("until-abort").duration(MEDIUM).election().runUntil(shutdown, term -> {
            shutdown.complete(null);
            term.awaitCancellation();
            // This stands for a wait for threads that still work.
            Thread.sleep(Long.MAX_VALUE);
        });
        equal(state("until-abort").equals("FREE"), false);
    }

    public static void anOutageCancelsTheTermButNotTheCandidacy() throws Exception {
        try (var server = TestServer.start()) {
            var terms = new LinkedBlockingQueue<Term>();
            var blocked = new Semaphore(0);
            var shutdown = new CompletableFuture<Void>();
            Election election = server.client().lease("until-outage").duration(SHORT).election()
                    .onNewLeader(leader -> blocked.acquireUninterruptibly());
            var run = runUntil(election, shutdown, term -> {
                terms.add(term);
                Thread.sleep(Long.MAX_VALUE);
            });
            Term first = next(terms);
            server.pause();
            first.awaitCancellation();
            equal(first.cancellationCause(), Optional.of(Cause.LOST));
            eventually(() -> election.status().lastError().isPresent());
            election.checkHealth();
            server.resume();
            equal(next(terms).token() > first.token(), true);
            equal(election.status().lastError(), Optional.empty());
            shutdown.complete(null);
            run.get();
            blocked.release(100);
        }
    }

    public static void aLeaderThatYieldsKeepsTheLeaseAndSeesItsLoss() throws Exception {
        Client client = client();
        var shutdown = new CompletableFuture<Void>();
        client.lease("until-drain").holder("me").duration(LONG).election().runUntil(shutdown, term -> {
            equal(List.of(term.holder(), term.yieldIn().isPresent()), List.of("me", false));
            client.requestYield("until-drain", new YieldOptions().drain(Duration.ofHours(1)));
            term.awaitCancellation();
            term.publish(new byte[0]);
            term.check();
            var lost = term.lost();
            equal(List.of(term.yieldIn().orElseThrow().toMinutes() > 1, term.remaining().isZero(), lost.isDone()),
                    List.of(true, false, false));
            equal(client.revoke("until-drain", term.token()), true);
            fails(LeaseLostException.class, () -> term.publish(new byte[0]));
            equal(List.of(lost.join().reason(), term.remaining()), List.of("REVOKED", Duration.ZERO));
            shutdown.complete(null);
        });
    }

    public static void aLeaderSetsItsResultAndItsSuccessor() throws Exception {
        Client client = client();
        HoldResult result = HoldResult.failure(7, "disk full");
        client.lease("until-heir").duration(LONG).election().runUntil(new CompletableFuture<>(), term -> {
            List<String> holders = List.of("first", "chosen");
            for (String holder : holders) {
                Election standby = client.lease("until-heir").holder(holder).duration(LONG).election();
                runUntil(standby, new CompletableFuture<>(), Term::awaitCancellation);
                eventually(() -> client.get("until-heir").orElseThrow().waiters() > holders.indexOf(holder));
            }
            rejects("successor", () -> term.setSuccessor(null));
            term.setSuccessor("chosen");
            term.setResult(result);
        });
        LeaseInfo info = client.get("until-heir").orElseThrow();
        equal(List.of(info.holder(), info.results().orElseThrow().last()), List.of("chosen", result));
    }

    public static void wrongElectionSettingsAreRejectedByName() throws Exception {
        Election election = client().lease("until-wrong").election();
        rejects("an election always", client().lease("until-wrong").releaseOnError(true)::election);
        rejects("shutdown", () -> election.runUntil(null, term -> {}));
        rejects("work", () -> election.elector(null));
        rejects("healthCheckFailures", () -> election.healthCheckFailures(0));
        rejects("healthCheckInterval", () -> election.healthCheckInterval(Duration.ZERO));
        rejects("tolerance", () -> election.checkHealth(LONG.negated()));
        Election invalid = client().lease("No/name").election();
        fails(TenureException.class, () -> invalid.runUntil(new CompletableFuture<>(), term -> {}));
        equal(invalid.status().lastError().isPresent(), true);
    }

    static void rejects(String beginning, Runner.Action action) throws Exception {
        TenureException failure = fails(TenureException.class, action);
        equal(List.of(failure.kind(), failure.getMessage().startsWith(beginning)),
                List.of(TenureException.Kind.MISUSE, true));
    }
}
