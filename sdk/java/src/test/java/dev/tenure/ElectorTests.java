package dev.tenure;

import static dev.tenure.RunUntilTests.rejects;
import static dev.tenure.Runner.equal;
import static dev.tenure.Support.MEDIUM;
import static dev.tenure.Support.SHORT;
import static dev.tenure.Support.client;
import static dev.tenure.Support.eventually;
import static dev.tenure.Support.logged;
import static dev.tenure.Support.next;
import static dev.tenure.Support.state;

import java.io.IOException;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.atomic.AtomicInteger;

/** Checks the election in the background. */
final class ElectorTests {
    private ElectorTests() {}

    public static void anElectorCampaignsAgainAfterAPause() throws Exception {
        var starts = new LinkedBlockingQueue<Long>();
        var terms = new AtomicInteger();
        Election election = client().lease("elector-again").duration(SHORT).election();
        try (Elector elector = election.elector(term -> {
            starts.add(Clock.now());
            if (terms.incrementAndGet() == 2) {
                throw new IOException("the work fails");
            } else if (terms.get() > 2) {
                term.awaitCancellation();
            }
        })) {
            elector.start();
            rejects("this elector", elector::start);
            rejects("this election", election.elector(term -> {})::start);
            long first = next(starts);
            equal(next(starts) - first >= Clock.SECOND, true);
            next(starts);
            equal(logged("elector-again", "will campaign again"), 2L);
        }
        equal(List.of(state("elector-again"), election.status().state()), List.of("FREE", ElectionStatus.State.IDLE));
    }

    public static void theWorkCanCloseItsElector() throws Exception {
        Election election = client().lease("elector-self").duration(MEDIUM).election();
        var self = new CompletableFuture<Elector>();
        var wasCancelled = new CompletableFuture<Boolean>();
        Elector elector = election.elector(term -> {
            self.join().close();
            wasCancelled.complete(term.isCancelled() && term.isLeader());
        });
        self.complete(elector);
        elector.start();
        equal(wasCancelled.get(), true);
        Thread.currentThread().interrupt();
        elector.close();
        equal(List.of(Thread.interrupted(), state("elector-self")), List.of(true, "FREE"));
    }

    public static void anElectorRetriesARejectedCampaignUntilItsClientCloses() throws Exception {
        Client client = client();
        Election election = client.lease("Elector/invalid").duration(SHORT).election();
        election.elector(term -> {}).start();
        eventually(() -> logged("Elector/invalid", "will campaign again") >= 2);
        client.close();
        eventually(() -> election.status().state() == ElectionStatus.State.IDLE);
    }
}
