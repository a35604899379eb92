package dev.tenure;

import dev.tenure.ElectionStatus.State;
import java.time.Duration;
import java.util.Optional;
import java.util.OptionalLong;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicReference;

/** The local state that all calls of one election share. Each query reads the clock, and sends nothing. */
final class Candidacy {
    /** The thread of a health check that may still run, or null. It can outlive its run. */
    volatile Thread checkThread;
    private final CredentialGrace credentials;
    /** The lease of the last term, or null. No term begins before its work has ended. */
    private volatile Lease lastLease;
    private final AtomicLong terms = new AtomicLong();
    /** The signals of the runUntil or the elector in progress, or null. */
    private final AtomicReference<RunSignals> run = new AtomicReference<>();
    private volatile TenureException lastError;
    /** The guard with which the candidate registers, or null. */
    private final Guard guard;
    /** True if the guard had no room for the newest request. */
    private volatile boolean isUnregistered;

    Candidacy(Warnings warnings, Guard guard) {
        this.guard = guard;
        credentials = new CredentialGrace(warnings);
    }

    void beginRun(RunSignals signals) {
        if (!run.compareAndSet(null, signals)) {
            throw TenureException.misuse("this election is already running: wait for its runUntil to return or close "
                    + "its elector, or use another election with another holder name");
        }
    }

    void endRun() {
        run.set(null);
    }

    /** Returns the listener of a campaign. */
    WaitListener listener() {
        return new WaitListener() {
            @Override
            public void accepted(Json response) {
                credentials.accepted(response);
                lastError = null;
            }

            @Override
            public boolean failed(TenureException failure) {
                lastError = failure;
                return credentials.retries(failure, CredentialGrace.FOREVER, Clock.now());
            }

            @Override
            public void registered(boolean isRegistered) {
                isUnregistered = !isRegistered;
            }
        };
    }

    void noteError(TenureException failure) {
        lastError = failure;
    }

    /** Shows the candidate as the leader, until its work has ended. onStopped must follow. */
    void beginTerm(Lease lease) {
        terms.incrementAndGet();
        lastLease = lease;
    }

    boolean hasBegunTerm(Lease lease) {
        return lastLease == lease;
    }

    private static boolean isInUse(Lease lease) {
        return !lease.hold.isReleased() && !lease.work.hasEnded();
    }

    /** Returns whether work that was given up still runs. */
    boolean hasStuckWork() {
        Lease lease = inUse();
        return lease != null && lease.work.givenUpAt() != Long.MAX_VALUE;
    }

    private Lease inUse() {
        Lease lease = lastLease;
        return lease != null && isInUse(lease) ? lease : null;
    }

    boolean isLeader() {
        Lease lease = inUse();
        return lease != null && lease.hold.remaining(Clock.now()) > 0;
    }

    ElectionStatus status() {
        Lease lease = inUse();
        Duration remaining = lease == null ? Duration.ZERO : lease.remaining();
        State state = lease == null ? stateWithoutLease() : remaining.isZero() ? State.STOPPING : State.LEADING;
        OptionalLong token = state == State.LEADING ? OptionalLong.of(lease.token()) : OptionalLong.empty();
        boolean guarded = guard != null && !isUnregistered && guard.isGuarded();
        return new ElectionStatus(state, token, remaining, terms.get(), Optional.ofNullable(lastError), guarded);
    }

    private State stateWithoutLease() {
        RunSignals signals = run.get();
        if (signals != null && !signals.isHealthy()) {
            return State.UNHEALTHY;
        }
        return signals != null ? State.CAMPAIGNING : State.IDLE;
    }

    void checkHealth(long tolerance) {
        // The clock is read first: work that is seen running afterwards was running at this time.
        long now = Clock.now();
        Lease lease = lastLease;
        if (lease == null) {
            return;
        }
        if (now - Math.min(lease.hold.deadline(), lease.work.givenUpAt()) > tolerance && isInUse(lease)) {
            throw new StillRunningException(lease.name(), lease.token());
        }
    }
}
