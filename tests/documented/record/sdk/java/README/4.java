import dev.tenure.Elector;
import dev.tenure.testing.TestServer;
import java.time.Duration;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;

public class FailoverTest {
    static final BlockingQueue<String> events = new LinkedBlockingQueue<>();

    public static void main(String[] args) throws Exception {
        try (TestServer server = TestServer.start();
                Elector a = candidate(server, "a");
                Elector b = candidate(server, "b")) {
            a.start();
            expect("a leads");
            b.start();

            a.close(); // A deployment: b starts only after a has stopped.
            expect("a stopped");
            expect("b leads");

            server.pause(); // An outage: b stops, and leads again afterwards.
            expect("b stopped");
            server.resume();
            expect("b leads");
        }
        System.out.println("the failover works");
    }

    static Elector candidate(TestServer server, String name) {
        var election = server.client().lease("scheduler").holder(name).duration(Duration.ofSeconds(6)).election();
        return election.elector(term -> {
            events.add(name + " leads");
            term.awaitCancellation();
            events.add(name + " stopped");
        });
    }

    static void expect(String expected) throws InterruptedException {
        String event = events.poll(30, TimeUnit.SECONDS);
        if (!expected.equals(event)) {
            throw new AssertionError("expected " + expected + ", but got " + event);
        }
    }
}
