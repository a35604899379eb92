package dev.tenure;

import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;

/** The part of the election matrix's application that uses runUntil, which earlier releases lack. */
final class RunUntilApp implements ElectionApp.Candidate {
    @Override
    public void run(LeaseBuilder builder, String fault, Duration duration, CompletableFuture<Void> signal)
            throws InterruptedException {
        Election election = (duration.toMillis() == 15_000 ? builder : builder.duration(duration)).election();
        if (fault.equals("sick")) {
            Path file = Path.of(System.getenv("ELECTION_SICK_FILE"));
            election.healthCheck(() -> !Files.exists(file));
        }
        var work = new FaultyWork(fault, duration, duration.dividedBy(4));
        System.out.println("campaigning");
        ElectionApp.reportGuard(election);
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

    @Override
    public void beat(Client client, String node, Duration duration, CompletableFuture<Void> signal) throws Exception {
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
