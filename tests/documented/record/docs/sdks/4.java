import dev.tenure.Client;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;

public class Scheduler {
    public static void main(String[] args) throws InterruptedException {
        var shutdown = new CompletableFuture<Void>();
        var stopped = new CompletableFuture<Void>();
        Runtime.getRuntime().addShutdownHook(new Thread(() -> { // Runs on SIGTERM and SIGINT.
            shutdown.complete(null);
            stopped.completeOnTimeout(null, 25, TimeUnit.SECONDS).join();
        }));
        try (Client client = Client.builder().build()) {
            client.lease("scheduler").election().runUntil(shutdown, term -> {
                do {
                    System.out.println("working with token " + term.token());
                } while (!term.awaitCancellation(Duration.ofMillis(500)));
            });
        } finally {
            stopped.complete(null);
        }
    }
}
