package dev.tenure;

import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.Objects;

/** The options with which a request shares a lease and competes for it. Those that are not set are null. */
record Standing(Long limit, Long weight, boolean shared, long priority, Duration preemptAfter, Duration drain) {
    private static final long MAX_LIMIT = 0xFFFF_FFFFL;

    Standing {
        if (limit != null && (limit < 1 || limit > MAX_LIMIT)) {
            throw TenureException.misuse("limit is " + limit + ", but must be from 1 to " + MAX_LIMIT);
        } else if (limit != null && shared) {
            throw TenureException.misuse("shared and limit exclude each other, as readers have no limit: drop one");
        } else if (weight != null && limit == null) {
            throw TenureException.misuse("weight requires limit: set limit, or leave weight out");
        } else if (weight != null && (weight < 1 || weight > limit)) {
            throw TenureException.misuse("weight is " + weight + ", but must be from 1 to limit, which is " + limit);
        }
        preemptAfter = Durations.delay("preemptAfter", preemptAfter);
        drain = Durations.delay("drain", drain);
    }

    boolean hasShare() {
        return limit != null || shared;
    }

    /** Returns only the fields that are set. */
    Map<String, Object> fields() {
        var fields = new HashMap<String, Object>();
        fields.put("share", hasShare() ? share() : null);
        fields.put("priority", priority == 0 ? null : Long.toString(priority));
        fields.put("preemptAfter", preemptAfter);
        fields.put("drain", drain);
        fields.values().removeIf(Objects::isNull);
        return fields;
    }

    private Map<String, Long> share() {
        return Map.of("limit", Objects.requireNonNullElse(limit, 0L), "weight", Objects.requireNonNullElse(weight, 1L));
    }
}
