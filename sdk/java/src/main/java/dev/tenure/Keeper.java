package dev.tenure;

import dev.tenure.TenureException.Kind;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeUnit;

/** Renews the holds of a client, and ends those that run out. Its thread never waits for the network. */
final class Keeper {
    /** The time by which a renewal may be early, to share a message with others. */
    private static final long BATCH_WINDOW = 100 * Clock.MILLISECOND;
    private static final int MAX_BATCH = 5000;
    /** The bound of each wait, because timers stand still while the machine is suspended. */
    private static final long MAX_SLEEP = 250 * Clock.MILLISECOND;
    /** The classes that a renewal or a loss may be the first to need. Loading one can take a descriptor. */
    static final List<Class<?>> PRELOADED = List.of(
            Renewal.class, Renewal.Lane.class, Home.class, LeaseLostException.class, TenureException.class, Kind.class,
            Mismatch.class, Notice.CheckedFuture.class);

    private final Transport transport;
    /** The leases by their holds. The thread runs while there are any. */
    private final Map<Hold, Lease> leases = new HashMap<>();
    private final List<Renewal> renewals = new ArrayList<>();
    private long wakeAt;

    Keeper(Transport transport) {
        this.transport = transport;
    }

    /** Returns the messages to send at this time. */
    static List<List<Hold>> batches(Collection<Hold> holds, long at) {
        List<Hold> soon = holds.stream()
                .filter(hold -> hold.due <= at + Math.min(BATCH_WINDOW, hold.terms.renewEvery() / 10))
                .filter(hold -> hold.remaining(at) > 0).toList();
        var batches = new ArrayList<List<Hold>>();
        if (soon.stream().anyMatch(hold -> hold.due <= at)) {
            for (int start = 0; start < soon.size(); start += MAX_BATCH) {
                batches.add(soon.subList(start, Math.min(start + MAX_BATCH, soon.size())));
            }
        }
        return batches;
    }

    /** Renews a hold from now on. It throws if the threads for that cannot be started. */
    synchronized void keep(Hold hold, Lease lease) {
        if (leases.isEmpty() && !Threads.tryStartWithReserve(this::run)) {
            throw new TenureException(Kind.NOT_APPLIED,
                    "no thread can be started to renew the lease: raise the limit of threads or processes", null);
        }
        leases.put(hold, lease);
        transport.pool.holds.incrementAndGet();
        hold.ended.thenRun(transport.pool.holds::decrementAndGet);
        wakeBy(hold.due);
    }

    /** Ends the holds that still last, and returns their leases. */
    synchronized List<Lease> endAll() {
        return leases.keySet().stream().filter(Hold::release).map(leases::get).toList();
    }

    /** Tells whether this thread has acquired a lease of this name that still lasts. */
    synchronized boolean isHeldByThisThread(String name) {
        return leases.values().stream()
                .anyMatch(lease -> lease.acquirer == Thread.currentThread() && lease.name().equals(name)
                        && !lease.remaining().isZero());
    }

    synchronized void wakeBy(long at) {
        if (at < wakeAt) {
            notifyAll();
        }
    }

    private synchronized void run() {
        try {
            while (tick(Clock.now())) {
                TimeUnit.NANOSECONDS.timedWait(this, Math.max(wakeAt - Clock.now(), 1));
            }
        } catch (InterruptedException interrupted) {
            Thread.currentThread().interrupt();
        } finally {
            // Holds are left only if this thread fails. Nothing would signal their loss later.
            leases.keySet().forEach(hold -> hold.ended.complete("NOT_RENEWED"));
            leases.clear();
            renewals.clear();
        }
    }

    /** Sends the renewals that are due, and tells whether any hold is left. */
    private boolean tick(long at) {
        leases.keySet().removeIf(hold -> hold.remaining(at) == 0);
        for (List<Hold> batch : batches(leases.keySet(), at)) {
            batch.forEach(hold -> hold.due = Hold.UNANSWERED);
            renewals.add(new Renewal(this, transport, batch, at));
        }
        renewals.removeIf(renewal -> !renewal.advance(at));
        wakeAt = renewals.stream().mapToLong(Renewal::due).reduce(at + MAX_SLEEP, Math::min);
        leases.keySet().forEach(hold -> wakeAt = Math.min(wakeAt, Math.min(hold.due, at + hold.remaining(at))));
        return !leases.isEmpty();
    }

    /** Takes the answer to a renewal. */
    synchronized void renewed(List<Hold> batch, List<Json> results, long sent) {
        for (Hold hold : batch) {
            hold.due = sent + hold.terms.renewEvery();
            wakeBy(hold.due);
        }
        var each = results.iterator();
        batch.forEach(hold -> hold.apply(each.next(), sent));
    }
}
