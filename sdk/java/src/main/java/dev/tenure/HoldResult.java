package dev.tenure;

import java.util.Map;

/**
 * How the work of a hold went.
 *
 * @param code a number of the holder's choice
 * @param message an explanation, of which the cluster keeps 256 bytes. Everybody who may read the lease sees it.
 */
public record HoldResult(boolean failed, int code, String message) {
    private static final int MAX_MESSAGE_LENGTH = 256;

    /** Takes a message of null, which many exceptions have, as an empty one. */
    public HoldResult {
        message = message == null ? "" : message;
    }

    /** Returns a success. */
    public static HoldResult success() {
        return new HoldResult(false, 0, "");
    }

    /** Returns a failure. */
    public static HoldResult failure(int code, String message) {
        return new HoldResult(true, code, message);
    }

    static HoldResult of(Json result) {
        boolean failed = result.text("failed").equals("true");
        return new HoldResult(failed, (int) result.number("code"), result.text("message"));
    }

    Map<String, Object> fields() {
        String cut = message.substring(0, Math.min(message.length(), MAX_MESSAGE_LENGTH));
        return Map.of("failed", failed, "code", code, "message", cut);
    }
}
