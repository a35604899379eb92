package dev.tenure;

import java.time.Duration;
import java.util.Optional;
import java.util.OptionalLong;

/**
 * A snapshot of a candidate, returned by {@link Election#status}.
 *
 * @param token the fencing token, while the candidate leads
 * @param remaining how much longer it leads if no renewal succeeds, or zero unless it leads
 * @param terms the number of terms that it has begun
 * @param lastError why its last attempt to campaign failed, until it is queued or elected
 * @param guarded true if it registers with {@code tenure guard}, and the guard has confirmed that it watches this
 *     process
 */
public record ElectionStatus(
        State state, OptionalLong token, Duration remaining, long terms, Optional<TenureException> lastError,
        boolean guarded) {
    /** Makes the status of a candidate that is not guarded. */
    public ElectionStatus(
            State state, OptionalLong token, Duration remaining, long terms, Optional<TenureException> lastError) {
        this(state, token, remaining, terms, lastError, false);
    }

    /** What a candidate is doing. */
    public enum State {
        /** It neither campaigns nor leads. */
        IDLE,
        /** It waits in the queue, or is trying to reach the cluster. */
        CAMPAIGNING,
        /** It holds the lease. */
        LEADING,
        /** It has lost the lease, and its work has not ended yet. */
        STOPPING,
        /** It does not campaign, because its health check has not passed. */
        UNHEALTHY
    }
}
