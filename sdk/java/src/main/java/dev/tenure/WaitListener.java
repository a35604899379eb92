package dev.tenure;

/** Follows the attempts of an acquire. */
interface WaitListener {
    /** Receives each response to the request. */
    void accepted(Json response);

    /** Receives the failure of an attempt, and returns true if the attempt must be retried even after a rejection. */
    boolean failed(TenureException failure);

    /** Learns whether the guard was told of a new request id. */
    default void registered(boolean isRegistered) {}
}
