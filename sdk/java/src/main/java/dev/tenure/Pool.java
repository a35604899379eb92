package dev.tenure;

import java.io.IOException;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.List;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Predicate;

/**
 * The connections of a client that no attempt uses. See docs/contributing/sdk-rules.md.
 *
 * <p>The idle ones lead to the current endpoint. While there are holds, the last one is reserved for renewals. It stays
 * even if the client has left its endpoint, until there is a better one: the call that has failed there may have lacked
 * a descriptor, and then no other connection can be made.
 */
final class Pool {
    /** What a parked connection is doing. The thread of its attempt goes on until it is a spare. */
    enum Phase { OPENING, RESPONDING, SPARE }

    /** The time for which a connection stays idle or parked. */
    private static final long KEEP_TIME = 30 * Clock.SECOND;
    private static final int MAX_IDLE = 16;
    private static final int MAX_PARKED = 4;
    /** The time for the end of a response after its last message. Only then is a connection reused. */
    private static final long DRAIN_TIMEOUT = 50 * Clock.MILLISECOND;

    /** The number of holds that last. */
    final AtomicInteger holds = new AtomicInteger();
    private final Order order;
    /** The idle connections, the newest first. */
    private final Deque<Connection> idle = new ArrayDeque<>();
    private final Deque<Connection> parked = new ArrayDeque<>();
    private boolean closed;

    Pool(Order order) {
        this.order = order;
    }

    /** Returns the endpoint of the connection that the next renewal can take, or null. */
    synchronized Endpoint reserved() {
        for (prune(); !idle.isEmpty() && !idle.peek().isAlive(); ) {
            idle.pop().close();
        }
        return idle.isEmpty() ? null : idle.peek().endpoint;
    }

    /** Returns an idle connection, or else a spare, or else null. */
    synchronized Connection take(Endpoint endpoint, boolean mayTakeReserved) {
        boolean hasIdle = reserved() == endpoint && (idle.size() > 1 || holds.get() == 0 || mayTakeReserved);
        return remove(hasIdle ? idle.peek() : findSpare(List.of(endpoint)));
    }

    private Connection remove(Connection connection) {
        if (idle.remove(connection) || parked.remove(connection)) {
            connection.cancelExpiry();
        }
        return connection;
    }

    /** Keeps a connection whose last message was read, if its response ends soon. */
    void put(Connection connection) {
        if (connection.isReusable()) {
            keep(connection);
            return;
        }
        connection.expireIn(DRAIN_TIMEOUT);
        Threads.startOrRun(() -> {
            try {
                connection.read(false);
                keep(connection);
            } catch (IOException broken) {
                connection.close();
            }
        });
    }

    private synchronized void keep(Connection connection) {
        connection.doubted = false;
        connection.expireIn(connection.isReusable() ? KEEP_TIME : 0);
        idle.push(connection);
        prune();
    }

    /** Parks a connection, or notes its progress if it is parked already. */
    synchronized void park(Connection connection, Phase phase) {
        connection.phase = phase;
        if (!parked.contains(connection)) {
            connection.expireIn(KEEP_TIME);
            parked.add(connection);
            prune();
        }
    }

    /** Returns a spare at one of these endpoints, which stays in the pool, or null. */
    synchronized Connection findSpare(List<Endpoint> endpoints) {
        closeIf(parked, each -> each.phase == Phase.SPARE && !each.isAlive());
        return parked.stream().filter(each -> each.phase == Phase.SPARE && endpoints.contains(each.endpoint))
                .findFirst().orElse(null);
    }

    /** Returns a spare at one of these endpoints, or null, and closes all others. */
    synchronized Connection endSpares(List<Endpoint> wanted) {
        Connection kept = remove(findSpare(wanted));
        closeParked(Phase.SPARE);
        return kept;
    }

    synchronized void closeParked(Phase phase) {
        closeIf(parked, each -> each.phase == phase);
    }

    /** Closes the idle connections to an endpoint, except one that is reserved. */
    synchronized void doubt(Endpoint endpoint) {
        idle.forEach(each -> each.doubted |= each.endpoint == endpoint);
        prune();
    }

    /** Closes all idle connections to an endpoint. */
    synchronized void drop(Endpoint endpoint) {
        closeIf(idle, each -> each.endpoint == endpoint);
    }

    /** Closes all connections, and keeps none from now on. */
    synchronized void close() {
        closed = true;
        prune();
    }

    /** Closes the connections that are of no more use. */
    synchronized void prune() {
        closeIf(parked, each -> closed || each.isClosed());
        closeIf(idle, each -> closed || each.isClosed());
        Endpoint current = order.current();
        Predicate<Connection> isGood = each -> each.endpoint == current && !each.doubted;
        Connection reserved = holds.get() > 0 && idle.stream().noneMatch(isGood) ? idle.peek() : null;
        closeIf(idle, each -> each != reserved && !isGood.test(each));
        if (idle.size() > MAX_IDLE) {
            idle.removeLast().close();
        }
        if (parked.size() > MAX_PARKED) {
            parked.removeLast().close();
        }
    }

    private static void closeIf(Deque<Connection> list, Predicate<Connection> unwanted) {
        list.stream().filter(unwanted).forEach(Connection::close);
        list.removeIf(Connection::isClosed);
    }
}
