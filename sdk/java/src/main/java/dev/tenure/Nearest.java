package dev.tenure;

import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.Proxy;
import java.net.Socket;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.locks.LockSupport;

/** Finds the nearest replica by the time to connect. docs/sdks.md has the rule, which all SDKs share. */
final class Nearest {
    static final long FIRST_DELAY = Clock.SECOND;
    static final long DELAY_AFTER_FAILURE = 60 * Clock.SECOND;
    static final long NEVER = Long.MAX_VALUE;
    /** The time to connect below which no replica is nearer, and by which times may differ among equals. */
    private static final long NEAR = Clock.MILLISECOND;
    /** The number of connections of which the fastest counts. */
    private static final int SAMPLES = 5;
    private static final long PAUSE = 20 * Clock.MILLISECOND;
    private static final int CONNECT_TIMEOUT_MS = 1000;

    private Nearest() {}

    /** Returns the first endpoint that is about as near as the nearest one. */
    static Endpoint among(List<Endpoint> endpoints) {
        long own = timeToConnect(endpoints.get(0));
        if (own <= NEAR || own == NEVER) {
            return endpoints.get(0);
        }
        var times = new ArrayList<>(List.of(own));
        endpoints.stream().skip(1).forEach(endpoint -> times.add(timeToConnect(endpoint)));
        long limit = Collections.min(times) * 3 / 2 + NEAR;
        return endpoints.get((int) times.stream().takeWhile(time -> time > limit).count());
    }

    private static long timeToConnect(Endpoint endpoint) {
        InetAddress address = endpoint.addresses.first();
        long shortest = NEVER;
        for (int sample = 0; address != null && sample < SAMPLES && shortest > NEAR; sample++) {
            LockSupport.parkNanos(PAUSE);
            try (var socket = new Socket(Proxy.NO_PROXY)) {
                long begun = Clock.now();
                socket.connect(new InetSocketAddress(address, endpoint.url.port()), CONNECT_TIMEOUT_MS);
                shortest = Math.min(shortest, Clock.now() - begun);
            } catch (IOException unreachable) {
                return NEVER;
            }
        }
        return shortest;
    }
}
