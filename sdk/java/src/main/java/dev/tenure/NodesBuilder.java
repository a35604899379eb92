package dev.tenure;

import java.util.List;

/** Selects the nodes to list or watch. It is made by {@link Client#nodes}. Every selected lease counts as a node. */
public final class NodesBuilder {
    static final String DEFAULT_NAMESPACE = "nodes";

    private final Client client;
    private String namespace = DEFAULT_NAMESPACE;
    private boolean allNamespaces;
    private String selector = "";

    NodesBuilder(Client client) {
        this.client = client;
    }

    /** Sets the namespace. The default is "nodes", whatever the client's namespace is. */
    public NodesBuilder namespace(String namespace) {
        this.namespace = checkedNamespace(namespace);
        return this;
    }

    /** Selects the leases of all namespaces. The default is false. */
    public NodesBuilder allNamespaces(boolean allNamespaces) {
        this.allNamespaces = allNamespaces;
        return this;
    }

    /** Selects nodes by their labels, in the syntax of Kubernetes: "zone=a,tier in (web,db)". */
    public NodesBuilder selector(String selector) {
        this.selector = Arguments.required("selector", selector);
        return this;
    }

    /** Returns the nodes, ordered by namespace and name. */
    public List<Node> list() throws InterruptedException {
        try (NodeWatch watch = watch()) {
            return watch.nodes();
        }
    }

    /**
     * Lists the nodes, and returns a watch of their changes.
     *
     * @throws TenureException if the selector is wrong, or no replica responds within the request timeout
     */
    public NodeWatch watch() throws InterruptedException {
        var selection = new Selection("", selector, allNamespaces);
        return NodeWatch.open(client, selection.path(Client.prefix(namespace), "watch"));
    }

    static String checkedNamespace(String namespace) {
        if (namespace == null || namespace.isEmpty()) {
            throw TenureException.misuse("namespace is null or empty: pass a name, or leave it out for \"nodes\"");
        }
        return namespace;
    }
}
