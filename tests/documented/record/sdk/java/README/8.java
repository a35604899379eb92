import dev.tenure.Client;
import dev.tenure.Lease;
import dev.tenure.ShardGroup;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executors;
import java.util.concurrent.Semaphore;

public class Jobs {
    public static void main(String[] args) throws InterruptedException {
        var pool = Executors.newFixedThreadPool(8);
        try (Client client = Client.builder().build()) {
            Instant due = Instant.now().truncatedTo(ChronoUnit.HOURS);
            boolean ran = client.lease("hourly-report").releaseOnError(false)
                    .runOnce(due, run -> System.out.println("report for " + due + " with token " + run.token()));
            if (!ran) {
                System.out.println("the report is done already");
            }

            try (ShardGroup group = client.lease("mail").shardGroup(4)) {
                var drained = new Semaphore(0);
                int taken = 0;
                for (var next = group.next(); next.isPresent(); next = group.next(), taken++) {
                    Lease shard = next.get();
                    int number = shard.number().getAsInt();
                    System.out.println("shard " + number + " with token " + shard.token());
                    CompletableFuture.anyOf(shard.yieldRequested(), shard.lost()).thenRunAsync(() -> {
                        System.out.println("shard " + number + " has drained");
                        shard.close();
                        drained.release();
                    }, pool);
                    // A real worker leaves when it is told to stop. This one does when it has the last shard.
                    if (number == 3) {
                        group.leave();
                    }
                }
                drained.acquire(taken);
            }
        } finally {
            pool.shutdown();
        }
    }
}
