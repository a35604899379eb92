package dev.tenure;

import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Future;

/**
 * An attempt to release with its hedges. Behind one address, each attempt may meet the same frozen replica. The attempt
 * itself keeps its time, so a hedge never makes a release fail on a slow cluster.
 */
final class HedgedRelease {
    private final Call call;
    private final Attempt usual;
    private final List<Attempt> hedges = new ArrayList<>();
    private volatile Json answer;
    private boolean ended;

    HedgedRelease(Call call, Attempt usual) {
        this.call = call;
        this.usual = usual;
    }

    /** Returns the first response, or throws the failure of the usual attempt. */
    Json send(long timeout) throws InterruptedException {
        List<Future<?>> timers = new ArrayList<>();
        // With a light load, a silence suggests a frozen replica rather than a busy cluster.
        boolean isDense = call.transport.endpoints().size() == 1 && call.transport.load.isLight();
        try {
            for (long delay : Pace.releaseHedges(timeout, isDense)) {
                timers.add(Cutoff.after(delay, this::startHedge));
            }
            return usual.next(timeout);
        } catch (TenureException failure) {
            if (answer == null) {
                throw failure;
            }
            return answer;
        } finally {
            timers.forEach(timer -> timer.cancel(false));
            end();
        }
    }

    private synchronized void startHedge() {
        if (!ended && call.transport.releaseHedges.tryAcquire()) {
            var hedge = new Attempt(call, usual.endpoint, Attempt.Role.PROBE);
            hedges.add(hedge);
            if (!Threads.tryStart(() -> sendHedge(hedge))) {
                call.transport.releaseHedges.release();
            }
        }
    }

    private void sendHedge(Attempt hedge) {
        call.transport.pool.doubt(hedge.endpoint);
        try (hedge) {
            answer = hedge.next(Pace.SHORT_TIMEOUT);
        } catch (TenureException | InterruptedException failure) {
            // The usual attempt decides how the call goes on.
            return;
        } finally {
            call.transport.releaseHedges.release();
        }
        usual.end(true);
    }

    private synchronized void end() {
        ended = true;
        hedges.forEach(hedge -> hedge.end(!call.isClosed()));
        call.inDoubt |= hedges.stream().anyMatch(hedge -> hedge.isSent);
    }
}
