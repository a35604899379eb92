package dev.tenure;

import java.time.Instant;
import java.util.Optional;

/**
 * The sum of the results of a lease.
 *
 * @param failures the number of failures in a row
 * @param last the newest result
 */
public record Results(long failures, HoldResult last, Optional<Instant> lastTime, Optional<Instant> lastSuccessTime) {
    static Results of(Json results) {
        return new Results(results.number("failures"), HoldResult.of(results.get("last")), results.time("lastTime"),
                results.time("lastSuccessTime"));
    }
}
