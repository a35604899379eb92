package dev.tenure;

import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.Predicate;

/** The order in which a client tries the replicas. See docs/contributing/sdk-rules.md. */
final class Order {
    private static final long NEVER = Long.MAX_VALUE;
    private static final Comparator<Endpoint> BY_RANK = Comparator.comparingLong(endpoint -> endpoint.rank);

    /** The endpoints. The one in use comes first, the others follow by their rank, and those that have failed last. */
    private final List<Endpoint> endpoints;
    /** The endpoints that have failed since the last search, with the latest last. */
    private final List<Endpoint> failed = new ArrayList<>();
    /** The endpoint of the standby connection, which follows the one in use until it fails, or null. */
    private Endpoint preferred;
    /** The time of the next search for the home. It is NEVER from a search until a failure. */
    private long searchDue = afterSeconds(1, 5);

    Order(List<Endpoint> endpoints) {
        this.endpoints = new ArrayList<>(endpoints);
        moveTo(null);
    }

    private static long afterSeconds(long least, long most) {
        return Clock.now() + ThreadLocalRandom.current().nextLong(least * Clock.SECOND, most * Clock.SECOND);
    }

    synchronized List<Endpoint> list() {
        return List.copyOf(endpoints);
    }

    synchronized Endpoint current() {
        return endpoints.get(0);
    }

    synchronized void add(Endpoint endpoint) {
        endpoints.add(endpoint);
        moveTo(current());
    }

    synchronized void forget(Predicate<Endpoint> gone) {
        endpoints.removeIf(gone);
        failed.retainAll(endpoints);
    }

    /** Prefers all other endpoints to one that has failed. */
    synchronized void avoid(Endpoint endpoint) {
        markFailed(endpoint);
        moveTo(endpoint == current() ? null : current());
    }

    /** Makes an endpoint the next to be tried. Null restores the usual order. */
    synchronized void prefer(Endpoint endpoint) {
        preferred = endpoint;
        moveTo(current());
    }

    /** Goes on with an endpoint that has answered a renewal in place of the current one. */
    synchronized void follow(Endpoint endpoint) {
        if (endpoint != current()) {
            markFailed(current());
        }
        moveTo(endpoint);
    }

    /** Returns the endpoints by their rank if a search is due, and else none. */
    synchronized List<Endpoint> beginSearch() {
        if (endpoints.size() < 2 || Clock.now() < searchDue) {
            return List.of();
        }
        searchDue = NEVER;
        return endpoints.stream().sorted(BY_RANK).toList();
    }

    /** Moves to a home, which may be null. The unusable endpoints could not be reached, or did not answer. */
    synchronized void endSearch(Endpoint home, List<Endpoint> unusable) {
        // A failure during the search is newer than its findings.
        if (searchDue == NEVER) {
            failed.clear();
            unusable.forEach(this::markFailed);
            moveTo(home == null ? current() : home);
        }
    }

    synchronized void postponeSearch() {
        searchDue = afterSeconds(30, 60);
    }

    private void markFailed(Endpoint endpoint) {
        preferred = endpoint == preferred ? null : preferred;
        failed.remove(endpoint);
        failed.add(endpoint);
        postponeSearch();
    }

    /** Sorts the endpoints, and begins with this one unless it is null. */
    synchronized void moveTo(Endpoint first) {
        endpoints.sort(Comparator.<Endpoint, Boolean>comparing(endpoint -> endpoint != first)
                .thenComparing(endpoint -> endpoint != preferred)
                .thenComparingInt(failed::indexOf).thenComparing(BY_RANK));
    }
}
