package dev.tenure;

import java.util.HashSet;
import java.util.List;
import java.util.Set;

/** The work callbacks of a client, from their start until their lease is released or left to expire. */
final class WorkRegistry {
    private final Set<RunningWork> works = new HashSet<>();

    synchronized void add(RunningWork work) {
        works.add(work);
    }

    synchronized void remove(RunningWork work) {
        works.remove(work);
    }

    private synchronized boolean contains(RunningWork work) {
        return works.contains(work);
    }

    private synchronized List<RunningWork> list() {
        return List.copyOf(works);
    }

    /** Ends the leases locally, which cancels their work and stops their renewals. */
    void cancelAll() {
        list().forEach(work -> work.lease.hold.endForClose());
    }

    /**
     * Waits until each work has ended and its own thread has released its lease. The leases of work that has not
     * ended in time expire.
     */
    void awaitAll(long cancelledAt, long releaseTimeout) {
        List<RunningWork> all = list();
        long deadline = cancelledAt + all.stream().mapToLong(work -> work.closeTime).max().orElse(0);
        for (RunningWork work : all) {
            Waits.until(() -> work.isOnThisThread() || !blocksRelease(work), deadline);
            if (blocksRelease(work)) {
                work.giveUp();
                Log.warn("the client was closed while the work under the lease " + Json.write(work.lease.name())
                        + " with token " + work.lease.token() + " was still running, so the lease is left to expire");
            }
        }
        long releasedBy = Clock.now() + releaseTimeout;
        for (RunningWork work : all) {
            Waits.until(() -> !work.hasEnded() || !contains(work), releasedBy);
        }
    }

    private boolean blocksRelease(RunningWork work) {
        return !work.hasEnded() && !work.lease.hold.isReleased() && contains(work);
    }
}
