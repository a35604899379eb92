package dev.tenure;

import java.io.IOException;
import java.net.InetAddress;
import java.net.UnknownHostException;
import java.nio.channels.SocketChannel;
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
    /** The bounds of a random delay, in seconds. */
    private record Delay(long least, long most) {
        Delay times(long factor) {
            return new Delay(least * factor, most * factor);
        }
    }

    /** The delay after the first announced renewal. A short-lived command ends before it. */
    private static final Delay FIRST = new Delay(2, 10);
    /** The delay before a later try, which keeps the handshakes of new standbys out of a failover. */
    private static final Delay LATER = new Delay(30, 60);
    private static final int MAX_DOUBLINGS = 4;
    private static final Delay REFRESH = new Delay(60, 120);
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
    /** The connection while a renewal may take it, or null. */
    private Connection offered;
    /** The next try or refresh. It is null while no standby is wanted. */
    private Future<?> timer;
    /** The number of plans so far, by which a timer that was cancelled too late does nothing. */
    private long plans;
    /** The way to end a marking that is in progress, or null. */
    private Cutoff marking;
    private boolean isCounted;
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
            for (InetAddress address : known) {
                if (address.getHostAddress().equals(spelled)) {
                    return true;
                }
            }
            return false;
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

    /** Notes the response to a renewal. */
    synchronized void renewed(Endpoint endpoint, String announced) {
        inUse = !isClosed && provesDirect(endpoint, announced) ? announced : "";
        if (offered != null && (tried == endpoint || !offered.isAlive())) {
            discard();
        }
        if (timer == null && isWanted()) {
            plan(FIRST);
        }
    }

    /** Returns the standby if it leads to this endpoint and is open, or else null. */
    synchronized Connection take(Endpoint endpoint) {
        if (offered == null || tried != endpoint) {
            return null;
        }
        Connection taken = null;
        if (offered.isAlive()) {
            taken = offered;
            offered = null;
        }
        end();
        return taken;
    }

    synchronized void close() {
        isClosed = true;
        if (marking != null) {
            marking.cut();
        }
        discard();
    }

    private boolean isWanted() {
        return !isClosed && !inUse.isEmpty() && transport.pool.holds.get() > 0 && transport.endpoints().size() > 1;
    }

    private void plan(Delay delay) {
        long plan = ++plans;
        long nanos = ThreadLocalRandom.current().nextLong(delay.least() * Clock.SECOND, delay.most() * Clock.SECOND);
        timer = Cutoff.after(nanos, () -> begin(plan));
    }

    /** Ends a standby that no renewal has asked for. Its replica may have failed, and so loses its preference. */
    private void discard() {
        end();
        transport.order.prefer(null);
    }

    /** Closes the connection if there is one, and plans the next try if there is to be one. */
    private void end() {
        if (offered != null) {
            offered.close();
        }
        if (isCounted) {
            COUNT.decrementAndGet();
        }
        if (timer != null) {
            timer.cancel(false);
        }
        offered = null;
        isCounted = false;
        timer = null;
        plans++;
        if (isWanted()) {
            plan(LATER.times(backoff(rejections)));
        }
    }

    /** Begins to open a standby, or to mark the present one again. No renewal can take it during that time. */
    private synchronized void begin(long plan) {
        if (plan != plans) {
            return;
        }
        List<Endpoint> endpoints = transport.endpoints();
        Connection present = offered;
        if (!isWanted() || endpoints.size() < 2 || present != null && !endpoints.contains(tried)) {
            discard();
            return;
        } else if (present == null) {
            // If the client has moved to the endpoint of the last try, that is not among the others.
            tried = next(endpoints.subList(1, endpoints.size()), tried);
            rejections++;
            isCounted = true;
            COUNT.incrementAndGet();
        }
        Endpoint endpoint = tried;
        var cutoff = new Cutoff();
        cutoff.guard(present);
        offered = null;
        marking = cutoff;
        if (!Threads.tryStart(() -> refresh(endpoint, present, cutoff))) {
            settle(null, cutoff);
        }
    }

    private void refresh(Endpoint endpoint, Connection present, Cutoff cutoff) {
        Connection accepted = null;
        try {
            if (present != null || COUNT.get() <= cap(descriptorLimit())) {
                accepted = mark(endpoint, present, cutoff);
            }
        } catch (IOException | InterruptedException | RuntimeException failure) {
            // The next try goes to another replica.
        } finally {
            settle(accepted, cutoff);
        }
    }

    /** Returns the connection if its replica accepts it as a standby, or else null. The request has no token. */
    private static Connection mark(Endpoint endpoint, Connection present, Cutoff cutoff)
            throws IOException, InterruptedException {
        Future<?> timeout = Cutoff.after(MARK_TIMEOUT, cutoff::cut);
        try {
            Connection connection = present;
            if (connection == null) {
                var dial = new Dial(endpoint.addresses, endpoint.url.port(), Long.MAX_VALUE);
                SocketChannel channel = dial.connect(cutoff);
                cutoff.guard(channel);
                connection = endpoint.open(channel);
            }
            String request = "GET " + endpoint.url.path() + "/livez HTTP/1.1\r\nHost: " + endpoint.url.authority()
                    + "\r\nUser-Agent: " + Transport.USER_AGENT + "\r\nTenure-Standby: keep\r\n\r\n";
            connection.exchange(request.getBytes(StandardCharsets.UTF_8));
            connection.read(false);
            return connection.isReusable() && provesDirect(endpoint, connection.announcement) ? connection : null;
        } finally {
            timeout.cancel(false);
        }
    }

    /** Offers a connection that was accepted, unless it leads to the replica in use. */
    private synchronized void settle(Connection accepted, Cutoff cutoff) {
        marking = null;
        if (accepted == null || isClosed || accepted.announcement.equals(inUse)) {
            cutoff.cut();
            discard();
        } else {
            rejections = 0;
            offered = accepted;
            transport.order.prefer(tried);
            plan(REFRESH);
        }
    }
}
