package dev.tenure;

import dev.tenure.NodeWatch.Change;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;

/** The known nodes. It turns the events of a watch into changes, and neither misses nor invents one after a relist. */
final class NodeTable {
    private static final Comparator<LeaseInfo> BY_NAME =
            Comparator.comparing(LeaseInfo::namespace).thenComparing(LeaseInfo::name);

    private Map<LeaseInfo, Node> nodes = new TreeMap<>(BY_NAME);

    synchronized List<Node> list() {
        return List.copyOf(nodes.values());
    }

    /** Applies events, and returns the changes. If {@code isComplete}, the events list all nodes that exist. */
    synchronized List<Change> apply(List<Json> events, boolean isComplete) {
        var changes = new ArrayList<Change>();
        Map<LeaseInfo, Node> earlier = new TreeMap<>(BY_NAME);
        if (isComplete) {
            earlier = nodes;
            nodes = new TreeMap<>(BY_NAME);
        }
        for (Json event : events) {
            Node node = Node.of(event.get("lease"));
            Node known = nodes.remove(node.lease());
            if (!event.text("type").equals("DELETED")) {
                nodes.put(node.lease(), node);
                Node before = earlier.remove(node.lease());
                if (before == null || before.lease().revision() != node.lease().revision()) {
                    changes.add(new Change(node, false));
                }
            } else if (known != null) {
                changes.add(new Change(known, true));
            }
        }
        earlier.values().forEach(gone -> changes.add(new Change(gone, true)));
        return List.copyOf(changes);
    }
}
