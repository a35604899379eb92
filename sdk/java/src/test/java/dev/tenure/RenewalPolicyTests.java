package dev.tenure;

import static dev.tenure.Runner.equal;
import static dev.tenure.VectorTests.cases;
import static dev.tenure.VectorTests.nanos;

import dev.tenure.RenewalPolicy.Load;
import dev.tenure.RenewalPolicy.Race;
import dev.tenure.RenewalPolicy.Schedule;
import java.math.BigDecimal;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;

/** Runs the traces that all SDKs share. An instance is one client of a trace, and its present renewal. */
final class RenewalPolicyTests {
    /** The times at which the attempts were sent, and the numbers of the open ones. */
    private final List<Long> sent = new ArrayList<>();
    private final List<Integer> open = new ArrayList<>();
    private Load load = Load.INITIAL;
    private List<String> endpoints;
    private Race<String> race;
    private Schedule schedule;
    private long end;

    public static void renewalDecisionsAreThoseOfTheTraces() throws Exception {
        for (Json trace : cases("renewals.json", "traces")) {
            var client = new RenewalPolicyTests();
            for (Json step : trace.list("steps")) {
                String where = trace.text("name") + " at " + step.text("at_ms");
                equal(List.of(where, client.play(step)), List.of(where, step.get("then").value()));
            }
        }
    }

    public static void renewalDelaysAreThoseOfTheVectors() throws Exception {
        for (Json each : cases("renewals.json", "renewal_delays")) {
            equal(millis(RenewalPolicy.renewalDelay(nanos(each, "interval_ms"), nanos(each, "granted_ms"),
                    real(each, "jitter"), real(each, "random"))), each.get("delay_ms").value());
        }
        for (Json each : cases("renewals.json", "postponements")) {
            equal(RenewalPolicy.postponed(nanos(each, "due_ms"), nanos(each, "sent_ms"), nanos(each, "end_ms")),
                    nanos(each, "then_ms"));
        }
        for (Json each : cases("renewals.json", "rejoin_delays")) {
            long duration = nanos(each, "duration_ms");
            long delay = RenewalPolicy.rejoinDelay(duration, each.number("failures"), real(each, "random"));
            equal(millis(delay), each.get("delay_ms").value());
        }
    }

    /** Applies the event of a step, and returns the decisions that follow it. */
    private Map<String, Object> play(Json step) {
        long now = nanos(step, "at_ms");
        endpoints = step.has("endpoints") ? List.of(step.text("endpoints").split(" ")) : endpoints;
        int number = (int) step.number("attempt");
        switch (step.text("event")) {
            case "begin" -> {
                schedule = new Schedule(now, nanos(step, "left_ms"), nanos(step, "interval_ms"), load);
                race = new Race<>();
                end = nanos(step, "end_ms");
                sent.clear();
                open.clear();
            }
            case "failure" -> {
                race.failed(now, schedule, open.indexOf(number), step.text("connected").equals("true"),
                        nanos(step, "retry_after_ms"), real(step, "random"));
                open.remove(Integer.valueOf(number));
            }
            case "response" -> {
                load = Load.ofResponse(now, sent.get(number - 1), schedule, step.text("overloaded").equals("true"));
                return Map.of("light", load.isLight());
            }
            default -> equal(step.text("event"), "timer");
        }
        for (var sends = new ArrayList<String>(); ; ) {
            RenewalPolicy.Step<String> next = race.step(now, schedule, end, endpoints);
            if (next == null) {
                return Map.of("give_up", true);
            } else if (next.endpoint() == null) {
                return Map.of("send", String.join(" ", sends), "wake_ms", millis(next.time()));
            }
            sends.add(next.endpoint());
            sent.add(now);
            open.add(sent.size());
        }
    }

    private static BigDecimal millis(long nanos) {
        return BigDecimal.valueOf(Math.round(nanos / 1e6));
    }

    private static double real(Json object, String field) {
        return Double.parseDouble(object.text(field));
    }
}
