package dev.tenure;

import java.net.URLEncoder;
import java.nio.charset.StandardCharsets;

/** The leases of a list or a watch. An empty name or label selector selects all. */
public record Selection(String name, String labelSelector, boolean allNamespaces) {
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

    /** Returns the same selection for all namespaces. */
    public Selection inAllNamespaces() {
        return new Selection(name, labelSelector, true);
    }

    String path(String prefix, String route) {
        return (allNamespaces ? "/v1" : prefix) + "/" + route + "?allNamespaces=" + allNamespaces
                + "&labelSelector=" + encode(labelSelector) + (name.isEmpty() ? "" : "&name=" + encode(name));
    }

    static String encode(String text) {
        return URLEncoder.encode(text, StandardCharsets.UTF_8).replace("+", "%20");
    }
}
