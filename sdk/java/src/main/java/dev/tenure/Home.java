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

    Home(Transport transport, List<Endpoint> ranked) {
        this.transport = transport;
        this.ranked = ranked;
    }

    /** Moves to the first of the nearest endpoints that answers. */
    void search() {
        for (Endpoint home = nearest(); ; home = nearest()) {
            // The pool keeps the connection of the probe only once the client has moved.
            try (var probe = new Attempt(new Call(transport, () -> PROBE_PATH, null), home, Attempt.Role.PROBE)) {
                if (home == null || home == transport.current() || answers(probe)) {
                    var unusable = ranked.stream().filter(it -> times.getOrDefault(it, 0L) == UNUSABLE).toList();
                    transport.order.endSearch(home, unusable);
                    transport.pool.prune();
                    return;
                }
            }
            times.put(home, UNUSABLE);
        }
    }

    /** Tells whether a replica serves calls. The kernel of a frozen one still accepts connections. */
    private static boolean answers(Attempt probe) {
        try {
            probe.next(PROBE_TIMEOUT);
            return true;
        } catch (TenureException | InterruptedException failure) {
            return failure instanceof TenureException refusal && refusal.reason().equals("LEASE_NOT_FOUND");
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
        List<InetAddress> known = endpoint.addresses.list();
        long shortest = UNUSABLE;
        for (int sample = 0; !known.isEmpty() && sample < SAMPLES && shortest > NEAR; sample++) {
            LockSupport.parkNanos(PAUSE);
            try (var socket = new Socket(Proxy.NO_PROXY)) {
                long begun = Clock.now();
                socket.connect(new InetSocketAddress(known.get(0), endpoint.url.port()), CONNECT_TIMEOUT_MS);
                shortest = Math.min(shortest, Clock.now() - begun);
            } catch (IOException unreachable) {
                return UNUSABLE;
            }
        }
        return shortest;
    }
}
