package dev.tenure;

import java.io.IOException;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Predicate;

/**
 * The idle connections of a client, which lead to the current endpoint. While there are holds, the last one is reserved
 * for renewals. It stays even if the client has left its endpoint, until there is a better one: the call that has
 * failed there may have lacked a descriptor, and then no other connection can be made.
 */
final class Pool {
    private static final class Idle {
        Endpoint endpoint;
        Connection connection;
        Future<?> expiry;
        /** A flag that is set when another call has failed at the endpoint. */
        boolean doubted;
    }

    private static final long IDLE_TIMEOUT = 30 * Clock.SECOND;
    private static final int MAX_IDLE = 16;
    /** The time for the end of a response after its last message. Only then is a connection reused. */
    private static final long DRAIN_TIMEOUT = 50 * Clock.MILLISECOND;

    /** The number of holds that last. */
    final AtomicInteger holds = new AtomicInteger();
    private final Order order;
    /** The idle connections, the newest first. */
    private final Deque<Idle> idle = new ArrayDeque<>();
    private boolean closed;

    Pool(Order order) {
        this.order = order;
    }

    /** Returns the endpoint of the connection that the next renewal can take, or null. */
    synchronized Endpoint reserved() {
        prune();
        while (!idle.isEmpty() && !idle.peek().connection.isAlive()) {
            discard(idle.pop());
        }
        return idle.isEmpty() ? null : idle.peek().endpoint;
    }

    /** Returns an idle connection, or null. */
    synchronized Connection take(Endpoint endpoint, boolean mayTakeReserved) {
        if (reserved() != endpoint || idle.size() == 1 && holds.get() > 0 && !mayTakeReserved) {
            return null;
        }
        Idle newest = idle.pop();
        newest.expiry.cancel(false);
        return newest.connection;
    }

    /** Keeps a connection whose last message was read, if its response ends soon. */
    void put(Endpoint endpoint, Connection connection) {
        try {
            if (connection.isReusable()) {
                keep(endpoint, connection);
            } else {
                Threads.startOrRun(() -> drain(endpoint, connection));
            }
        } catch (IOException broken) {
            connection.close();
        }
    }

    private void drain(Endpoint endpoint, Connection connection) {
        Future<?> timer = Cutoff.after(DRAIN_TIMEOUT, connection::close);
        try {
            connection.read(false);
            if (timer.cancel(false) && connection.isReusable()) {
                keep(endpoint, connection);
                return;
            }
        } catch (IOException broken) {
            timer.cancel(false);
        }
        connection.close();
    }

    private synchronized void keep(Endpoint endpoint, Connection connection) {
        var kept = new Idle();
        kept.endpoint = endpoint;
        kept.connection = connection;
        kept.expiry = Cutoff.after(IDLE_TIMEOUT, () -> closeIf(each -> each == kept));
        idle.push(kept);
        prune();
    }

    /** Closes the connections to an endpoint, except one that is reserved. */
    synchronized void doubt(Endpoint endpoint) {
        idle.forEach(each -> each.doubted |= each.endpoint == endpoint);
        prune();
    }

    /** Closes all connections to an endpoint. */
    void drop(Endpoint endpoint) {
        closeIf(each -> each.endpoint == endpoint);
    }

    /** Closes the idle connections, and keeps none from now on. */
    synchronized void close() {
        closed = true;
        prune();
    }

    /** Closes the connections that are of no more use. */
    synchronized void prune() {
        Endpoint current = order.current();
        Predicate<Idle> isGood = each -> each.endpoint == current && !each.doubted;
        Idle spared = holds.get() > 0 && idle.stream().noneMatch(isGood) ? idle.peek() : null;
        closeIf(each -> closed || each != spared && !isGood.test(each));
        if (idle.size() > MAX_IDLE) {
            discard(idle.removeLast());
        }
    }

    private synchronized void closeIf(Predicate<Idle> unwanted) {
        idle.stream().filter(unwanted).forEach(Pool::discard);
        idle.removeIf(unwanted);
    }

    private static void discard(Idle unwanted) {
        unwanted.expiry.cancel(false);
        unwanted.connection.close();
    }
}
