package dev.tenure;

import java.net.URLEncoder;
import java.nio.charset.StandardCharsets;

/**
 * The leases of a list or a watch. An empty name or label selector selects all. Subleases are left out, unless
 * {@code subleasesOf} names their lease, or a watch names one, such as "gpus:3".
 */
public record Selection(String name, String labelSelector, boolean allNamespaces, String subleasesOf) {
    /** Makes a selection that does not ask for the subleases of a lease. */
    public Selection(String name, String labelSelector, boolean allNamespaces) {
        this(name, labelSelector, allNamespaces, "");
    }

    /** Selects all leases in the namespace of the client. */
    public static Selection all() {
        return labels("");
    }

    /** Selects one lease to watch. */
    public static Selection named(String name) {
        return new Selection(name, "", false);
    }

    /** Selects leases in the syntax of Kubernetes: "app=web,tier in (a,b)". */
    public static Selection labels(String labelSelector) {
        return new Selection("", labelSelector, false);
    }

    /** Selects the subleases of the lease of this name, free ones too. */
    public static Selection subleasesOf(String name) {
        if (name.isEmpty()) {
            throw TenureException.misuse("subleasesOf must name a lease");
        }
        return new Selection("", "", false, name);
    }

    /** Returns the same selection for all namespaces. */
    public Selection inAllNamespaces() {
        return new Selection(name, labelSelector, true, subleasesOf);
    }

    String path(String prefix, String route) {
        return (allNamespaces ? "/v1" : prefix) + "/" + route + "?allNamespaces=" + allNamespaces
                + "&labelSelector=" + encode(labelSelector) + (name.isEmpty() ? "" : "&name=" + encode(name))
                + (subleasesOf.isEmpty() ? "" : "&subleasesOf=" + encode(subleasesOf));
    }

    static String encode(String text) {
        return URLEncoder.encode(text, StandardCharsets.UTF_8).replace("+", "%20");
    }
}
