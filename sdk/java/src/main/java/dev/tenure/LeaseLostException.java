package dev.tenure;

/** The end of a hold, which is final. Its cause is the failure of the last renewal, if there was one. */
public final class LeaseLostException extends RuntimeException {
    private static final long serialVersionUID = 1;
    private final String reason;
    /** The grant that has ended, if the exception comes from its lease. */
    transient Hold hold;

    LeaseLostException(String reason, Throwable cause) {
        super("the lease is no longer held: " + reason, cause);
        this.reason = reason;
    }

    /**
     * Returns "NOT_RENEWED" if the time ran out here, "YIELDED" if work was interrupted at a yield, "KEPT" after
     * {@link ShardGroup#closeKeepingShards}, "ENDED_BEFORE_RELEASE" if only the response to the release has shown the
     * loss, or else a reason of the cluster, such as "REVOKED" or "PREEMPTED".
     */
    public String reason() {
        return reason;
    }
}
