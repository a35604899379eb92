package dev.tenure;

import java.util.HashMap;
import java.util.List;
import java.util.Map;

/** The failures of a call since it last heard a replica. */
final class Outage {
    /** The numbers of attempts at each URL that have reached no replica, and of those that were mismatches. */
    private final Map<Endpoint, Integer> failures = new HashMap<>();
    private final Map<Endpoint, Integer> mismatches = new HashMap<>();
    private TenureException telling;

    /** Counts a failure, and returns it unless an earlier one says more. */
    TenureException add(Endpoint endpoint, TenureException failure) {
        if (!failure.reason().isEmpty()) {
            failures.clear();
            mismatches.clear();
            return telling = failure;
        }
        failures.merge(endpoint, 1, Integer::sum);
        if (!Mismatch.adviceOf(failure).isEmpty()) {
            mismatches.merge(endpoint, 1, Integer::sum);
        } else if (telling != null && !Mismatch.adviceOf(telling).isEmpty()) {
            return telling;
        }
        return telling = failure;
    }

    /** Tells whether each address of each URL has failed. */
    boolean isTotal(List<Endpoint> endpoints) {
        return covers(failures, endpoints);
    }

    /** Tells whether each address of each URL has shown that a setting is wrong. */
    boolean isHopeless(List<Endpoint> endpoints) {
        return covers(mismatches, endpoints);
    }

    private static boolean covers(Map<Endpoint, Integer> counts, List<Endpoint> endpoints) {
        return endpoints.stream()
                .allMatch(each -> counts.getOrDefault(each, 0) >= Math.max(1, each.addresses.list().size()));
    }
}
