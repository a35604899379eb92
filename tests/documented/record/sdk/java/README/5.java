import dev.tenure.Client;
import dev.tenure.Heartbeat;
import dev.tenure.Node;
import dev.tenure.NodeWatch;
import java.util.Map;

public class Nodes {
    public static void main(String[] args) throws InterruptedException {
        try (Client client = Client.builder().build();
                Heartbeat heartbeat = client.heartbeat("node-1").labels(Map.of("app", "example")).start();
                NodeWatch watch = client.nodes().selector("app=example").watch()) {
            do {
                for (NodeWatch.Change change : watch.next().changes()) {
                    System.out.println(change.node().name() + " is " + change.node().condition());
                }
            } while (watch.nodes().stream().noneMatch(node -> node.condition() == Node.Condition.READY));
        }
    }
}
