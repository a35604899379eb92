import dev.tenure.Client;
import dev.tenure.Lease;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;

public class Sharing {
    public static void main(String[] args) throws InterruptedException {
        try (Client client = Client.builder().build()) {
            try (Lease gpu = client.lease("gpus").limit(8).weight(2).acquire()) {
                System.out.println("holder number " + gpu.number().getAsInt() + " with token " + gpu.token());
            }

            List<Lease> both = Client.acquireAll(List.of(client.lease("table"), client.lease("schema").shared(true)));
            both.forEach(Lease::close);

            try (Lease db = client.lease("db").duration(Duration.ofSeconds(6)).drain(Duration.ofSeconds(20)).acquire()) {
                // Usually an operator asks for this, or a waiter with a higher priority and preemptAfter.
                client.requestYield("db");
                CompletableFuture.anyOf(db.yieldRequested(), db.lost()).join();
                db.check();
                System.out.println("stepping down within " + db.yieldIn().orElseThrow());
            }
        }
    }
}
