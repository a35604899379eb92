package dev.tenure;

import java.io.IOException;
import java.net.InetAddress;
import java.net.UnknownHostException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.concurrent.Future;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.regex.Pattern;

/**
 * One idle connection to the replica that a holder would use next, so that a failover needs no TLS handshake.
 * docs/contributing/sdk-rules.md has the rule, which all SDKs share. No call waits for a standby, and its failure
 * never counts against an endpoint. It takes a thread only while it is being marked.
 */
final class Standby {
    /** The shortest delay before a later try, which keeps the handshakes of new standbys out of a failover. */
    private static final long LATER = 30 * Clock.SECOND;
    private static final int MAX_DOUBLINGS = 4;
    private static final long REFRESH = 60 * Clock.SECOND;
    private static final long MARK_TIMEOUT = 5 * Clock.SECOND;
    private static final int MAX_PER_PROCESS = 4096;
    private static final int PER_PROCESS_IF_UNKNOWN = 128;
    private static final Pattern IPV6 = Pattern.compile("\\[[0-9a-f]*:[0-9a-f:.]*]");
    private static final Pattern OPEN_FILES = Pattern.compile("Max open files +(\\d{1,18})");
    /** The number of standbys that the clients of this process have, or are opening. */
    private static final AtomicInteger COUNT = new AtomicInteger();

    private final Transport transport;
    /** The announcement of the last renewal. It is empty unless that has proved a direct connection. */
    private String inUse = "";
    /** The endpoint of the last try, or null. */
    private Endpoint tried;
    private long rejections;
    /** The standby, which counts among those of the process, or null. No renewal takes it while it is being marked. */
    private Connection connection;
    private boolean isMarking;
    /** The next try or refresh. It is null while no standby is wanted. */
    private Future<?> timer;
    private boolean isClosed;

    Standby(Transport transport, boolean isOn) {
        this.transport = transport;
        isClosed = !isOn;
    }

    /** Returns the most standbys of a process with this soft limit of descriptors, which is 0 if it is unknown. */
    static long cap(long descriptors) {
        return descriptors == 0 ? PER_PROCESS_IF_UNKNOWN : Math.min(descriptors / 8, MAX_PER_PROCESS);
    }

    /**
     * Returns the factor of the delay after so many consecutive tries that no replica has accepted. It grows because
     * each costs a handshake, and a cluster can stay full.
     */
    static long backoff(long rejections) {
        return 1L << Math.min(Math.max(rejections - 1, 0), MAX_DOUBLINGS);
    }

    /** Tells whether a replica has announced an address of its endpoint, so that no proxy stands between them. */
    static boolean isDirect(String announced, List<InetAddress> known, int port) {
        int colon = announced.lastIndexOf(':');
        if (colon < 0 || !announced.substring(colon + 1).equals(Integer.toString(port))) {
            return false;
        }
        String host = announced.substring(0, colon);
        try {
            // An IPv6 address has many spellings. Text in brackets never goes to the name server.
            String spelled = IPV6.matcher(host).matches() ? InetAddress.getByName(host).getHostAddress() : host;
            return known.stream().anyMatch(address -> address.getHostAddress().equals(spelled));
        } catch (UnknownHostException malformed) {
            return false;
        }
    }

    /** Returns the endpoint after the one that has failed, or else the first. */
    static <T> T next(List<T> others, T failed) {
        return others.get(failed == null ? 0 : (others.indexOf(failed) + 1) % others.size());
    }

    private static long descriptorLimit() {
        try {
            var limit = OPEN_FILES.matcher(Files.readString(Path.of("/proc/self/limits")));
            return limit.find() ? Long.parseLong(limit.group(1)) : 0;
        } catch (IOException | SecurityException unknown) {
            return 0;
        }
    }

    private static boolean provesDirect(Endpoint endpoint, String announced) {
        return endpoint.url.secure() && isDirect(announced, endpoint.addresses.list(), endpoint.url.port());
    }

    /** Notes the response to a renewal. If that shows a light load, it ends the spares. */
    synchronized void renewed(Endpoint endpoint, String announced) {
        inUse = !isClosed && provesDirect(endpoint, announced) ? announced : "";
        if (connection != null && !isMarking && (tried == endpoint || !connection.isAlive())) {
            discard();
        }
        if (transport.load.isLight()) {
            Connection spare = transport.pool.endSpares(transport.endpoints().stream()
                    .filter(other -> other != endpoint && connection == null && isWanted()).toList());
            if (spare != null && adopt(spare)) {
                plan(Clock.SECOND, 2);
            }
        }
        if (timer == null) {
            // A short-lived command ends before this.
            plan(2 * Clock.SECOND, 5);
        }
    }

    /** Returns the standby if it leads to this endpoint and is open, or else null. */
    synchronized Connection take(Endpoint endpoint) {
        return connection != null && !isMarking && tried == endpoint && connection.isAlive() ? withdraw() : null;
    }

    synchronized void close() {
        isClosed = true;
        discard();
    }

    private boolean isWanted() {
        return !isClosed && !inUse.isEmpty() && transport.pool.holds.get() > 0 && transport.endpoints().size() > 1;
    }

    /** Plans the next try or refresh, if there is to be one, after this delay or up to so many times as long. */
    private void plan(long least, long factor) {
        if (timer != null) {
            timer.cancel(false);
        }
        long delay = ThreadLocalRandom.current().nextLong(least, least * factor);
        timer = connection != null || isWanted() ? Cutoff.after(delay, this::refresh) : null;
    }

    /** Makes a connection the standby, and tells whether the process has room for it. */
    private boolean adopt(Connection adopted) {
        connection = adopted;
        tried = adopted.endpoint;
        if (COUNT.incrementAndGet() > cap(descriptorLimit())) {
            discard();
        }
        return connection != null;
    }

    /** Returns the connection, or null, and plans the next try. */
    private Connection withdraw() {
        Connection withdrawn = connection;
        connection = null;
        COUNT.addAndGet(withdrawn == null ? 0 : -1);
        plan(LATER * backoff(rejections), 2);
        return withdrawn;
    }

    /** Closes a standby that no renewal has taken. Its replica may have failed, and so loses its preference. */
    private void discard() {
        if (connection != null) {
            connection.close();
        }
        withdraw();
        transport.order.prefer(null);
    }

    /** Begins to open a standby, or to mark the present one again. */
    private synchronized void refresh() {
        List<Endpoint> endpoints = transport.endpoints();
        // If the client has moved to the endpoint of the last try, that is not among the others.
        List<Endpoint> others = endpoints.subList(1, endpoints.size());
        if (isMarking) {
            return;
        } else if (!isWanted() || others.isEmpty() || connection != null && !endpoints.contains(tried)) {
            discard();
        } else if (connection == null && !transport.load.isLight()) {
            plan(LATER, 2);
        } else if (connection != null || adopt(new Connection(next(others, tried)))) {
            Connection marked = connection;
            isMarking = Threads.tryStart(() -> mark(marked));
            if (!isMarking) {
                discard();
            }
        }
    }

    /** Asks the replica to accept a connection as a standby. The request has no token. */
    private void mark(Connection marked) {
        boolean isAccepted = false;
        try {
            marked.expireIn(MARK_TIMEOUT);
            marked.open(Long.MAX_VALUE);
            Url url = marked.endpoint.url;
            marked.exchange(("GET " + url.path() + "/livez HTTP/1.1\r\nHost: " + url.authority() + "\r\nUser-Agent: "
                    + Transport.USER_AGENT + "\r\nTenure-Standby: keep\r\n\r\n").getBytes(StandardCharsets.UTF_8));
            marked.read(false);
            marked.cancelExpiry();
            isAccepted = marked.isReusable() && provesDirect(marked.endpoint, marked.announcement);
        } catch (Exception failure) {
            // The next try goes to another replica.
        } finally {
            settle(marked, isAccepted);
        }
    }

    /** Offers a connection that was accepted, unless it leads to the replica in use. */
    private synchronized void settle(Connection marked, boolean isAccepted) {
        isMarking = false;
        if (isAccepted && !isClosed && !marked.announcement.equals(inUse)) {
            rejections = 0;
            transport.order.prefer(tried);
            plan(REFRESH, 2);
        } else {
            rejections++;
            discard();
        }
    }
}
