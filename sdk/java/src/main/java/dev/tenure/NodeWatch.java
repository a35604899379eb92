package dev.tenure;

import java.util.List;

/**
 * The changes of nodes, made by {@link NodesBuilder#watch}. It outlasts any outage, and reports lost contact. One
 * thread calls {@link #next}, and any thread may call the other methods.
 */
public final class NodeWatch implements AutoCloseable {
    /**
     * A node that has appeared, changed or gone. Renewals are not changes.
     *
     * @param node the node after the change, or as it was last known if it is deleted
     * @param deleted whether its lease was deleted, or its labels no longer match the selector
     */
    public record Change(Node node, boolean deleted) {}

    /** The changes in their order, and whether the watch has contact with a quorum. */
    public record State(List<Change> changes, boolean isCurrent) {}

    private final Client client;
    private final String path;
    private final NodeTable table = new NodeTable();
    private final Contact contact = new Contact(Clock.now());
    private Watch watch;
    private boolean isClosed;
    /** Set until the current watch has delivered its list of all nodes. */
    private boolean awaitsList;
    private State first;
    private boolean wasCurrent = true;

    private NodeWatch(Client client, String path) {
        this.client = client;
        this.path = path;
        watch = new Watch(client, path, 0, true);
    }

    static NodeWatch open(Client client, String path) throws InterruptedException {
        var nodes = new NodeWatch(client, path);
        try {
            nodes.watch.read();
            nodes.contact.heard(Clock.now(), nodes.watch.wasStale, false);
            nodes.first = new State(nodes.table.apply(nodes.watch.lastEvents, true), true);
            nodes.watch.track(nodes.contact);
            return nodes;
        } finally {
            if (nodes.first == null) {
                nodes.close();
            }
        }
    }

    /** Returns the nodes after the last {@link #next}, ordered by namespace and name. */
    public List<Node> nodes() {
        return table.list();
    }

    /**
     * Waits until nodes change, or contact is lost or restored. The first call returns all nodes at once. A caller that
     * falls far behind gets only the newest state of each node.
     *
     * @throws TenureException if the cluster rejects the watch, or of the kind MISUSE if it is closed
     */
    public State next() throws InterruptedException {
        State state = first;
        first = null;
        while (state == null) {
            try {
                state = read();
            } catch (TenureException failure) {
                if (!failure.status().equals("OUT_OF_RANGE") || awaitsList) {
                    throw failure;
                }
                relist();
            }
        }
        return state;
    }

    /** Returns the next state, or null if nothing has changed. */
    private State read() throws InterruptedException {
        Watch.State state = watch.nextState();
        boolean isList = awaitsList && state.update().revision() > 0;
        boolean hasEvents = !state.update().events().isEmpty();
        List<Change> changes = table.apply(hasEvents ? watch.lastEvents : List.of(), isList);
        awaitsList &= !isList;
        boolean hasChanged = !changes.isEmpty() || state.isCurrent() != wasCurrent;
        wasCurrent = state.isCurrent();
        return hasChanged ? new State(changes, wasCurrent) : null;
    }

    /** Begins a new watch, because the cluster does not have the changes that this one needs. */
    private synchronized void relist() {
        watch.close();
        if (!isClosed) {
            watch = new Watch(client, path, 0, true);
            watch.track(contact);
            awaitsList = true;
        }
    }

    /** Ends the watch. */
    @Override
    public synchronized void close() {
        isClosed = true;
        watch.close();
    }
}
