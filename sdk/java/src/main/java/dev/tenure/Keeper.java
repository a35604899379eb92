package dev.tenure;

import dev.tenure.RenewalPolicy.Schedule;
import dev.tenure.TenureException.Kind;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.concurrent.TimeUnit;

/** Renews the holds of a client, and ends those that run out. Its thread never waits for the network. */
final class Keeper {
    /** The time by which a renewal may be early, to share a message with others. */
    private static final long BATCH_WINDOW = 100 * Clock.MILLISECOND;
    private static final int MAX_BATCH = 5000;
    /** The bound of each wait, because timers stand still while the machine is suspended. */
    static final long MAX_SLEEP = 250 * Clock.MILLISECOND;
    /** The classes that a renewal or a loss may be the first to need. Loading one can take a descriptor. */
    static final List<Class<?>> PRELOADED = List.of(
            Renewal.class, Renewal.News.class, Schedule.class, RenewalPolicy.Step.class, RenewalPolicy.Race.class,
            Home.class, LeaseLostException.class, TenureException.class, Kind.class,
            Mismatch.class, Notice.CheckedFuture.class, Notice.SharedFuture.class, Waits.class, Log.class,
            Report.Missed.class, TermPolicy.Reason.class);

    private final Transport transport;
    /** The leases that last, or whose end is not signalled yet. The thread runs while there are any. */
    private final List<Lease> leases = new ArrayList<>();
    private final List<Renewal> renewals = new ArrayList<>();
    private boolean running;
    /** Set after an error, which may have left renewals in any state. */
    private boolean mustRestart;
    private long wakeAt;

    Keeper(Transport transport) {
        this.transport = transport;
        // A class whose initialisation fails on a full heap can never be used.
        Kind.values();
        Attempt.Role.values();
        Pool.Phase.values();
        System.Logger.Level.values();
        Watchdog.initialise();
        // Linking needs memory too, and this pause follows each failed allocation.
        Waits.pause(0);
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
        running = running || Threads.tryStartWithReserve(this::run);
        if (!running) {
            throw new TenureException(Kind.NOT_APPLIED,
                    "no thread can be started to renew the lease: raise the limit of threads or processes", null);
        }
        hold.ended.thenRun(transport.pool.holds::decrementAndGet);
        transport.pool.holds.incrementAndGet();
        leases.add(lease);
        wakeBy(hold.due);
    }

    /** Ends the holds that still last, and returns the leases that no work callback will release. */
    synchronized List<Lease> endAll() {
        // The process may exit before the next tick has logged a recent loss.
        leases.forEach(Lease::signal);
        // The order matters: work that begins after the end of its lease does not run.
        return leases.stream().filter(lease -> lease.hold.endForClose() && lease.work == null).toList();
    }

    /** Tells whether this thread has acquired a lease of this name that still lasts. */
    synchronized boolean isHeldByThisThread(String name) {
        return leases.stream()
                .anyMatch(lease -> lease.acquirer == Thread.currentThread() && lease.name().equals(name)
                        && lease.hold.remaining(Clock.now()) > 0);
    }

    /** Keeps the leases that a request is about to reclaim from reporting that another process replaced them. */
    synchronized void noteReclaim(Acquire request) {
        leases.stream().filter(lease -> lease.isReclaimedBy(request))
                .forEach(lease -> lease.hold.report.isSelfReclaimed = true);
    }

    private synchronized void wakeBy(long at) {
        if (at < wakeAt) {
            notifyAll();
        }
    }

    /** Replaces all renewals that are in progress, after an error in one of them. */
    private synchronized void restart() {
        mustRestart = true;
        wakeBy(Clock.now() + Waits.AFTER_ERROR);
    }

    private void run() {
        while (true) {
            try {
                if (!tickAndWait()) {
                    return;
                }
            } catch (InterruptedException | RuntimeException | Error failure) {
                restart();
                Waits.pause(Waits.AFTER_ERROR);
            }
        }
    }

    private synchronized boolean tickAndWait() throws InterruptedException {
        if (!tick(Clock.now())) {
            renewals.clear();
            running = false;
            return false;
        }
        TimeUnit.NANOSECONDS.timedWait(this, Math.max(wakeAt - Clock.now(), 1));
        return true;
    }

    /** Sends the renewals that are due, and tells whether any hold is left. */
    private boolean tick(long at) {
        // This comes first, because any allocation below can fail. The Watchdog covers an allocation that blocks.
        for (int index = 0; index < leases.size(); index++) {
            leases.get(index).interruptIfDue(at);
        }
        leases.removeIf(Lease::signal);
        transport.losses.startWriting();
        List<Hold> holds = leases.stream().map(lease -> lease.hold).filter(hold -> !hold.ended.isDone()).toList();
        if (mustRestart) {
            renewals.forEach(renewal -> renewal.end(false));
            holds.stream().filter(hold -> hold.due == Hold.UNANSWERED).forEach(hold -> hold.due = at);
            mustRestart = false;
        }
        for (List<Hold> batch : batches(holds, at)) {
            for (Hold hold : batch) {
                hold.due = Hold.UNANSWERED;
                hold.report.sent = Math.min(hold.report.sent, at);
            }
            renewals.add(newRenewal(batch, at));
        }
        renewals.removeIf(renewal -> !renewal.advance(at));
        wakeAt = renewals.stream().mapToLong(renewal -> renewal.due).reduce(at + MAX_SLEEP, Math::min);
        holds.forEach(hold -> wakeAt = Math.min(wakeAt, Math.min(hold.due, at + hold.remaining(at))));
        return !leases.isEmpty();
    }

    private Renewal newRenewal(List<Hold> batch, long at) {
        long left = batch.stream().mapToLong(hold -> hold.remaining(at)).min().orElseThrow();
        long interval = batch.stream().mapToLong(hold -> hold.interval(0.5)).min().orElseThrow();
        var renewal = new Renewal(transport, batch.stream().map(hold -> hold.token).toList(),
                new Schedule(at, left, interval, transport.load),
                now -> batch.stream().mapToLong(hold -> hold.remaining(now)).max().orElseThrow(),
                news -> take(batch, news));
        renewal.onError = this::restart;
        return renewal;
    }

    private synchronized void take(List<Hold> batch, Renewal.News news) {
        TenureException failure = news.failure();
        if (failure != null) {
            transport.replacesToken(failure);
            for (Hold hold : batch) {
                hold.failure = failure;
                hold.report.lastReason = failure.reason().isEmpty() ? hold.report.lastReason : failure.reason();
            }
            wakeBy(Clock.now());
            return;
        }
        var results = news.results().iterator();
        for (Hold hold : batch) {
            hold.apply(results.next(), news.sent());
            hold.due = news.sent() + hold.interval(Math.random());
            if (news.isOverloaded() && !hold.ended.isDone()) {
                long at = Clock.now();
                hold.report.due = hold.due = RenewalPolicy.postponed(hold.due, news.sent(), at + hold.timeLeft(at));
            }
            wakeBy(hold.due);
            if (!hold.ended.isDone()) {
                hold.report.sent = Report.NEVER;
            }
        }
    }
}
