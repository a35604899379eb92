package dev.tenure;

/**
 * Decides whether a waiter retries after its credentials were rejected. Credentials that have worked before are
 * probably being replaced, and the new ones can arrive late.
 */
final class CredentialGrace implements WaitListener {
    static final long DEFAULT_PATIENCE = 120 * Clock.SECOND;
    static final long FOREVER = Long.MAX_VALUE;

    private final Warnings warnings;
    private boolean wasAccepted;
    private boolean isRejected;
    private long rejectedSince;

    CredentialGrace(Warnings warnings) {
        this.warnings = warnings;
    }

    @Override
    public synchronized void accepted(Json response) {
        wasAccepted = true;
        isRejected = false;
    }

    @Override
    public boolean failed(TenureException failure) {
        return retries(failure, DEFAULT_PATIENCE, Clock.now());
    }

    /** Returns whether a failure is a rejection of the credentials that must be retried, and then logs it. */
    boolean retries(TenureException failure, long patience, long now) {
        boolean retries = decide(failure, patience, now);
        if (retries) {
            warnings.warn("the cluster rejects credentials that it accepted before; retrying", failure);
        }
        return retries;
    }

    private synchronized boolean decide(TenureException failure, long patience, long now) {
        if (!failure.isUnauthenticated()) {
            return false;
        }
        if (!isRejected) {
            isRejected = true;
            rejectedSince = now;
        }
        return wasAccepted && now - rejectedSince < patience;
    }
}
