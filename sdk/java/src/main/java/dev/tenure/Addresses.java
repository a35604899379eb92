package dev.tenure;

import java.io.IOException;
import java.net.InetAddress;
import java.net.UnknownHostException;
import java.security.Security;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.stream.Stream;

/**
 * The last good addresses of a host, the most promising first. One lookup at a time renews them, and no attempt that
 * gives up cancels it, so that a slow name server is still of use.
 */
final class Addresses {
    /** The time for which a connection waits for a lookup if earlier addresses are known. */
    private static final long LOOKUP_PATIENCE = 100 * Clock.MILLISECOND;
    /** The interval that keeps a client that finds no replica from flooding the name server. */
    private static final long MIN_LOOKUP_INTERVAL = 250 * Clock.MILLISECOND;
    /** The number of spellings of a name. Lookups at the shortest interval need more than 30 s for them. */
    private static final int SPELLINGS = 128;

    private final String host;
    private List<InetAddress> known = new ArrayList<>();
    /** The error of the last lookup, or null. */
    private Exception failure;
    private CompletableFuture<Void> lookup;
    private long begun;
    /** A flag that is set when an address or a lookup has failed, so that the answer in the cache may be outdated. */
    private boolean doubted;
    private int spelling;

    Addresses(String host) {
        this.host = host;
    }

    /** Begins a lookup unless there is a recent one. */
    synchronized void refresh() {
        if (lookup != null && (!lookup.isDone() || Clock.now() - begun < MIN_LOOKUP_INTERVAL)) {
            return;
        }
        // The JVM keeps an answer for 30 s, which is longer than most leases, and has no call to forget one. Its cache
        // tells capitals from small letters, and name servers do not. A time that the operator has chosen stands,
        // and the JVM's own file of hosts knows only one spelling.
        boolean chosen = Security.getProperty("networkaddress.cache.ttl") != null
                || System.getProperty("jdk.net.hosts.file") != null;
        spelling = doubted && !chosen ? (spelling + 1) % SPELLINGS : spelling;
        doubted = false;
        begun = Clock.now();
        String name = spell(host, spelling);
        var done = new CompletableFuture<Void>();
        boolean started = Threads.tryStart(() -> lookUp(name, done));
        lookup = done;
        if (!started) {
            done.complete(null);
            failure = new UnknownHostException("no thread can be started for the lookup");
        }
    }

    /** Changes the case of those letters of a name whose bits are set in a number. */
    private static String spell(String name, int number) {
        char[] letters = name.toCharArray();
        for (int at = 0; at < letters.length; at++) {
            if (Character.isLetter(letters[at])) {
                letters[at] ^= (char) (number % 2 * ('a' - 'A'));
                number /= 2;
            }
        }
        return new String(letters);
    }

    private void lookUp(String name, CompletableFuture<Void> done) {
        try {
            found(InetAddress.getAllByName(name));
        } catch (UnknownHostException | RuntimeException error) {
            synchronized (this) {
                failure = error;
                doubted = true;
            }
        } finally {
            done.complete(null);
        }
    }

    private synchronized void found(InetAddress[] addresses) {
        // The known addresses keep their order, which tells which of them have failed. New ones come before them.
        known = new ArrayList<>(Stream.of(addresses).distinct().sorted(Comparator.comparing(known::indexOf)).toList());
        failure = null;
    }

    /** Returns the addresses for a new connection, whose call has this much time left. */
    List<InetAddress> get(Cutoff cutoff, long left) throws IOException, InterruptedException {
        var done = new CountDownLatch(1);
        long patience;
        synchronized (this) {
            refresh();
            lookup.thenRun(done::countDown);
            long brief = Math.min(LOOKUP_PATIENCE, Pace.lookupWait(left));
            patience = known.isEmpty() ? Transport.ATTEMPT_TIMEOUT : begun + brief - Clock.now();
        }
        cutoff.guard(done::countDown);
        done.await(patience, TimeUnit.NANOSECONDS);
        synchronized (this) {
            if (known.isEmpty()) {
                String why = failure == null ? "the name server did not respond in time" : failure.getMessage();
                throw new UnknownHostException("no address of " + host + " is known: " + why);
            }
            return List.copyOf(known);
        }
    }

    synchronized List<InetAddress> list() {
        return List.copyOf(known);
    }

    /** Prefers all other addresses to this one. */
    synchronized void avoid(InetAddress address) {
        doubted = true;
        if (known.remove(address)) {
            known.add(address);
        }
    }
}
