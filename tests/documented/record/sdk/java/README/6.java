import dev.tenure.Client;
import dev.tenure.Lease;
import java.time.Duration;

public class Report {
    public static void main(String[] args) throws InterruptedException {
        try (Client client = Client.builder().build();
                Lease lease = client.lease("report")
                        .duration(Duration.ofSeconds(15))
                        .onQueued(position -> System.out.println("waiting at position " + position))
                        .acquire()) {
            // The lease is renewed in the background, and released at the end of this block.
            for (int step = 1; step <= 3; step++) {
                lease.check();
                System.out.println("step " + step + " with token " + lease.token());
            }
        }
    }
}
