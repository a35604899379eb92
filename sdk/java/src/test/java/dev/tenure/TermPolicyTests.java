package dev.tenure;

import static dev.tenure.Runner.equal;
import static dev.tenure.VectorTests.nanos;

import dev.tenure.TermPolicy.Action;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.List;
import java.util.Locale;

/** Checks the decisions about a term, which need no server. */
final class TermPolicyTests {
    private TermPolicyTests() {}

    public static void termDecisionsMatchTheVectors() throws Exception {
        for (Json each : VectorTests.cases("terms.json", "cases")) {
            var policy = new TermPolicy(nanos(each, "duration_ms"), nanos(each, "stop_ms"));
            for (Json step : each.list("steps")) {
                Action action = feed(policy, step);
                boolean ends = action == Action.END;
                String where = each.text("name") + " at " + step.text("at_ms");
                equal(List.of(where, name(action), !ends ? "" : policy.releases() ? "release" : "expire",
                                ends ? name(policy.then()) : "", name(policy.state()), policy.timer()),
                        List.of(where, step.text("action"), step.text("lease"), step.text("then"), step.text("state"),
                                step.has("timer_ms") ? nanos(step, "timer_ms") : TermPolicy.NEVER));
            }
        }
    }

    public static void theDefaultTimingScalesWithTheDuration() {
        long duration = 15 * Clock.SECOND;
        equal(Hold.Terms.of(duration, null), new Hold.Terms(5 * Clock.SECOND, 2 * Clock.SECOND));
        // A shorter time to stop is padded for clock slewing, up to the default.
        equal(Hold.Terms.of(duration, Duration.ofMillis(500)).stopBefore(), 2 * Clock.SECOND);
        equal(Hold.Terms.of(duration, Duration.ofSeconds(4)).stopBefore(), 5 * Clock.SECOND);
    }

    public static void theUptimeIsParsed() {
        byte[] line = "12345.67 890.12\n".getBytes(StandardCharsets.US_ASCII);
        equal(Clock.parseSeconds(line, line.length), 12_345_670 * Clock.MILLISECOND);
        equal(Clock.parseSeconds(line, -1), 0L);
    }

    private static Action feed(TermPolicy policy, Json step) {
        long now = nanos(step, "at_ms");
        return switch (step.text("event")) {
            case "shutdown" -> policy.onShutdown(now);
            case "unhealthy" -> policy.onUnhealthy(now);
            case "yield" -> policy.onYield();
            case "lost" -> policy.onLoss(now, nanos(step, "remaining_ms"));
            case "timer" -> policy.onTimer(now);
            case "ended" -> policy.onEnd(TermPolicy.WorkEnd.valueOf(step.text("result").toUpperCase(Locale.ROOT)),
                    step.text("clean").equals("true"));
            default -> throw new AssertionError("unknown event " + step.text("event"));
        };
    }

    private static String name(Enum<?> constant) {
        return constant.name().toLowerCase(Locale.ROOT);
    }
}
