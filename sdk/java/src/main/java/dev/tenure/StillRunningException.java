package dev.tenure;

/** The work of a term has not stopped in time, and may overlap with the next leader. End the process. */
public final class StillRunningException extends RuntimeException {
    private static final long serialVersionUID = 1;
    private final long token;

    StillRunningException(String name, long token) {
        super("the work of the election " + Json.write(name) + " with token " + token
                + " is still running after its term; end this process");
        this.token = token;
    }

    /** Returns the fencing token of the term. */
    public long token() {
        return token;
    }
}
