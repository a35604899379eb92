package dev.tenure;

import java.util.HashMap;
import java.util.Map;

/** Logs the trouble that no call throws yet, without filling the log. */
final class Warnings {
    /** The shortest time between two warnings of the same kind. */
    private static final long INTERVAL = 30 * Clock.SECOND;

    private final Map<String, Long> last = new HashMap<>();

    /** Logs a text, which must be a constant, and its cause. */
    void warn(String text, Exception cause) {
        warn(text + Mismatch.adviceOf(cause), text + ": " + cause.getMessage());
    }

    /** Logs a message, unless one of this kind is recent. */
    void warn(String kind, String message) {
        if (isDue(kind)) {
            Log.warn(message);
        }
    }

    private synchronized boolean isDue(String kind) {
        long now = Clock.now();
        if (last.containsKey(kind) && now - last.get(kind) < INTERVAL) {
            return false;
        }
        last.put(kind, now);
        return true;
    }
}
