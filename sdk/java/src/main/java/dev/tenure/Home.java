package dev.tenure;

import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.Proxy;
import java.net.Socket;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.locks.LockSupport;

/** One search for the home of a client among the nearest replicas. See docs/contributing/sdk-rules.md. */
final class Home {
    private static final long UNUSABLE = Long.MAX_VALUE;
    /** The time to connect below which no replica is nearer, and by which times may differ among equals. */
    private static final long NEAR = Clock.MILLISECOND;
    /** The number of connections of which the fastest counts. */
    private static final int SAMPLES = 2;
    private static final long PAUSE = 20 * Clock.MILLISECOND;
    private static final int CONNECT_TIMEOUT_MS = 1000;
    private static final long PROBE_TIMEOUT = 2 * Clock.SECOND;
    /** A linearizable read that every caller may make. The lease does not have to exist. */
    private static final String PROBE_PATH = "/v1/namespaces/tenure-system/leases/probe";

    private final Transport transport;
    private final List<Endpoint> ranked;
    private final Map<Endpoint, Long> times = new HashMap<>();
    private boolean settled;

    Home(Transport transport, List<Endpoint> ranked) {
        this.transport = transport;
        this.ranked = ranked;
    }

    /** Moves to the first of the nearest endpoints that answers. */
    void search() {
        while (!settled) {
            Endpoint home = nearest();
            if (home == null || home == transport.current()) {
                settle(home);
            } else {
                probe(home);
                times.put(home, UNUSABLE);
            }
        }
    }

    private void settle(Endpoint home) {
        settled = true;
        transport.order.endSearch(home, ranked.stream().filter(it -> times.getOrDefault(it, 0L) == UNUSABLE).toList());
        transport.pool.prune();
    }

    /** Settles at a replica if it serves calls. The kernel of a frozen one still accepts connections. */
    private void probe(Endpoint home) {
        try (var attempt = new Attempt(new Call(transport, () -> PROBE_PATH, null), home, Attempt.Role.PROBE)) {
            // The pool keeps the connection only once the client has moved.
            attempt.onRefusal = refusal -> {
                if (refusal.reason().equals("LEASE_NOT_FOUND")) {
                    settle(home);
                }
            };
            attempt.next(PROBE_TIMEOUT);
            settle(home);
        } catch (TenureException | InterruptedException failure) {
            // Unless the lease was merely not found, the search goes on.
        }
    }

    /** Returns the first endpoint that is about as near as any, or null. It measures the times that it lacks. */
    private Endpoint nearest() {
        long shortest = UNUSABLE;
        for (int at = 0; at < ranked.size() && shortest > NEAR; at++) {
            shortest = Math.min(shortest, times.computeIfAbsent(ranked.get(at), Home::timeToConnect));
        }
        if (shortest == UNUSABLE) {
            return null;
        }
        long limit = shortest * 3 / 2 + NEAR;
        return ranked.stream().filter(it -> times.getOrDefault(it, UNUSABLE) <= limit).findFirst().orElseThrow();
    }

    private static long timeToConnect(Endpoint endpoint) {
        InetAddress address = endpoint.addresses.first();
        long shortest = UNUSABLE;
        for (int sample = 0; address != null && sample < SAMPLES && shortest > NEAR; sample++) {
            LockSupport.parkNanos(PAUSE);
            try (var socket = new Socket(Proxy.NO_PROXY)) {
                long begun = Clock.now();
                socket.connect(new InetSocketAddress(address, endpoint.url.port()), CONNECT_TIMEOUT_MS);
                shortest = Math.min(shortest, Clock.now() - begun);
            } catch (IOException unreachable) {
                return UNUSABLE;
            }
        }
        return shortest;
    }
}
