package dev.tenure;

/** The time until which a watch counts as current. See docs/contributing/sdk-rules.md. */
final class Contact {
    static final long AFTER_FAILURE = 5 * Clock.SECOND;
    private static final long AFTER_RESPONSE = 12 * Clock.SECOND;

    private long lostAt;

    Contact(long at) {
        lostAt = at + AFTER_RESPONSE;
    }

    synchronized long left(long at) {
        return lostAt - at;
    }

    synchronized void extend(long time) {
        lostAt += time;
    }

    synchronized void failed(long at) {
        lostAt = Math.min(lostAt, at + AFTER_FAILURE);
    }

    /** Notes a response. One that comes before the missed changes keeps contact, but does not restore it. */
    synchronized void heard(long at, boolean isStale, boolean isBehind) {
        if (isStale) {
            failed(at);
        } else if (at < lostAt || !isBehind) {
            lostAt = at + AFTER_RESPONSE;
        }
    }
}
