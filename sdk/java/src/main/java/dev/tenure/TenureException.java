package dev.tenure;

import java.time.Duration;
import java.util.List;

/** The failure of a call, after all retries. */
public final class TenureException extends RuntimeException {
    /** The conclusion that a failure allows. */
    public enum Kind {
        /** Nothing was changed, and the same call would be refused again. */
        REFUSED,
        /** The call or the configuration is wrong, or the client or the watch is closed. */
        MISUSE,
        /** Nothing was changed, and the same call may succeed later. */
        NOT_APPLIED,
        /** The call may have taken effect. */
        OUTCOME_UNKNOWN
    }

    private static final long serialVersionUID = 1;
    private static final List<String> STATUS_NAMES = List.of(
            "OK", "CANCELLED", "UNKNOWN", "INVALID_ARGUMENT", "DEADLINE_EXCEEDED", "NOT_FOUND", "ALREADY_EXISTS",
            "PERMISSION_DENIED", "RESOURCE_EXHAUSTED", "FAILED_PRECONDITION", "ABORTED", "OUT_OF_RANGE",
            "UNIMPLEMENTED", "INTERNAL", "UNAVAILABLE", "DATA_LOSS", "UNAUTHENTICATED");

    /** Why the hold is over, if the reason is HOLD_ENDED. */
    String endReason = "";
    /** The failure of the last attempt if only an earlier attempt makes the outcome unknown, or else null. */
    TenureException rejection;
    private Kind kind;
    private String status = "";
    private String reason = "";
    private Duration retryAfter = Duration.ZERO;

    TenureException(Kind kind, String message, Throwable cause) {
        super(message, cause);
        this.kind = kind;
    }

    private TenureException(String status, String reason, String message, Duration retryAfter) {
        super(message);
        this.status = status;
        this.reason = reason;
        this.retryAfter = retryAfter;
        this.kind = switch (status) {
            case "INVALID_ARGUMENT", "UNIMPLEMENTED" -> Kind.MISUSE;
            case "OUT_OF_RANGE", "NOT_FOUND", "ALREADY_EXISTS", "FAILED_PRECONDITION", "PERMISSION_DENIED" ->
                    Kind.REFUSED;
            case "RESOURCE_EXHAUSTED", "ABORTED", "UNAUTHENTICATED" ->
                    retryAfter.isZero() ? Kind.REFUSED : Kind.NOT_APPLIED;
            case "UNAVAILABLE", "DEADLINE_EXCEEDED" ->
                    reason.equals("OUTCOME_UNKNOWN") ? Kind.OUTCOME_UNKNOWN : Kind.NOT_APPLIED;
            default -> Kind.OUTCOME_UNKNOWN;
        };
    }

    /** Returns the conclusion that this failure allows. */
    public Kind kind() {
        return kind;
    }

    /** Returns one of the reasons in docs/errors.md, or "" if no replica gave one. */
    public String reason() {
        return reason;
    }

    /** Returns the canonical code, such as "NOT_FOUND", or "" if no replica gave one. */
    public String status() {
        return status;
    }

    /** Returns the time after which the same call may succeed, or zero. */
    public Duration retryAfter() {
        return retryAfter;
    }

    boolean isUnauthenticated() {
        return status.equals("UNAUTHENTICATED");
    }

    boolean isTemporary() {
        return kind == Kind.NOT_APPLIED || kind == Kind.OUTCOME_UNKNOWN;
    }

    /** Makes the failure of the last attempt that of the whole call. */
    TenureException conclude(boolean inDoubt) {
        kind = inDoubt ? Kind.OUTCOME_UNKNOWN : Kind.NOT_APPLIED;
        return this;
    }

    /** Returns what the final failure of a write means after an attempt whose outcome is unknown. */
    TenureException afterDoubt() {
        if (kind != Kind.REFUSED || reason.equals("HOLD_ENDED")) {
            return this;
        }
        var unknown = reworded("an earlier attempt may take effect, although the last one was rejected: "
                + getMessage());
        unknown.rejection = this;
        return unknown.conclude(true);
    }

    /** Returns the refusal of a replica with another message. */
    TenureException reworded(String message) {
        return new TenureException(status, reason, message, retryAfter);
    }

    /** Returns the failure of a request that the cluster has ended for this reason. */
    static TenureException ended(String reason, String message) {
        var failure = new TenureException(Kind.REFUSED, message, null);
        failure.reason = reason;
        return failure;
    }

    /** Returns the failure of a watch whose revision is from another cluster. */
    static TenureException otherCluster(String reached, String expected) {
        String text = "the watch has reached the cluster " + reached + " instead of " + expected + ": list again";
        return new TenureException("OUT_OF_RANGE", "REVISION_UNKNOWN", text, Duration.ZERO);
    }

    static TenureException lostContact() {
        return new TenureException(Kind.NOT_APPLIED, "the watch has lost contact with a quorum: read again", null);
    }

    static TenureException misuse(String message) {
        return new TenureException(Kind.MISUSE, message, null);
    }

    static TenureException unknown(String message) {
        return new TenureException(Kind.OUTCOME_UNKNOWN, message, null);
    }

    /** Reads an error answer. One without an ErrorInfo of Tenure comes from a proxy, and proves nothing. */
    static TenureException ofAnswer(String url, int httpStatus, Json error, boolean wasServed) {
        var info = new Json(null);
        Duration delay = Duration.ZERO;
        for (Json detail : error.list("details")) {
            info = detail.text("domain").equals("tenure.dev") ? detail : info;
            delay = detail.has("retryDelay") ? detail.duration("retryDelay") : delay;
        }
        String reason = info.text("reason");
        // Once a replica has served the client, this is no sign of a wrong port: a restarted proxy may lack its route.
        if (reason.isEmpty() && !wasServed && (httpStatus == 404 || httpStatus == 405)) {
            String text = url + ": " + Mismatch.WRONG_PORT + " (HTTP status " + httpStatus + ")";
            return new TenureException(Kind.OUTCOME_UNKNOWN, text, new Mismatch(Mismatch.WRONG_PORT, null));
        } else if (reason.isEmpty()) {
            return unknown(url + ": the response with HTTP status " + httpStatus + " is not from a replica");
        }
        var failure = new TenureException(error.text("status"), reason, url + ": " + error.text("message"), delay);
        failure.endReason = info.get("metadata").text("reason");
        return failure;
    }

    static TenureException ofData(Json error) {
        String status = STATUS_NAMES.get((int) error.number("code"));
        return new TenureException(status, error.text("reason"), error.text("message"), error.duration("retryDelay"));
    }
}
