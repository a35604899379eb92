package dev.tenure;

import java.time.Duration;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.concurrent.CompletableFuture;

/** Campaigns for ever in the chaos scenario, and prints the times for which it believes that it leads. */
final class Candidate {
    private static final long REPORT_INTERVAL_MS = 50;

    public static void main(String[] args) throws InterruptedException {
        if (args.length != 5) {
            throw new IllegalArgumentException("usage: candidate URLS NAMESPACE NAME HOLDER SECONDS");
        }
        Client client = Client.builder().urls(args[0].split(",")).namespace(args[1]).build();
        Duration duration = Duration.parse("PT" + args[4] + "S");
        Election election = client.lease(args[2]).holder(args[3]).duration(duration).election();
        while (true) {
            try {
                election.runUntil(new CompletableFuture<>(), Candidate::report);
            } catch (TenureException error) {
                System.err.println(error);
            }
            Thread.sleep(REPORT_INTERVAL_MS);
        }
    }

    private static void report(Term term) {
        while (term.isLeader()) {
            // The wall clock is read first, so that a pause between the two readings cannot lengthen the claim.
            long wall = ChronoUnit.MICROS.between(Instant.EPOCH, Instant.now());
            long left = term.remaining().toNanos() / 1000;
            if (left > 0) {
                System.out.print("LEADS " + wall + " " + (wall + left) + " " + term.token() + "\n");
                System.out.flush();
            }
            Waits.pause(REPORT_INTERVAL_MS * Clock.MILLISECOND);
        }
    }
}
