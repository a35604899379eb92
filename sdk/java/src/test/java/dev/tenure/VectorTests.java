package dev.tenure;

import static dev.tenure.Runner.equal;
import static dev.tenure.Runner.fails;

import java.io.IOException;
import java.net.InetAddress;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HexFormat;
import java.util.List;
import java.util.Locale;
import java.util.Map;

/** Runs the vectors that all SDKs share. */
final class VectorTests {
    public static void safeNamesAreThoseOfTheVectors() throws Exception {
        for (Json each : cases("safe-names.json", "cases")) {
            equal(SafeName.of(HexFormat.of().parseHex(each.text("hex"))), each.text("name"));
        }
    }

    public static void deadlinesAreThoseOfTheVectors() throws Exception {
        for (Json each : cases("deadlines.json", "terms")) {
            var terms = Hold.Terms.of(nanos(each, "duration_ms"), null);
            equal(Hold.safeDuration(nanos(each, "duration_ms")), nanos(each, "safe_us"));
            equal(terms.stopBefore() / 1000, each.number("stop_before_us"));
            equal(terms.renewEvery() / 1000, each.number("renew_every_us"));
        }
        for (Json each : cases("deadlines.json", "holds")) {
            var hold = new Hold(1, new Hold.Terms(nanos(each, "stop_before_us"), 0), 0, nanos(each, "duration_ms"));
            for (Json step : each.list("steps")) {
                if (step.has("renewed")) {
                    Json renewed = step.get("renewed");
                    hold.renewed(nanos(step, "at_us"), nanos(renewed, "sent_us"), nanos(renewed, "duration_ms"));
                } else if (step.has("lost")) {
                    hold.apply(step, 0);
                }
                equal(hold.remaining(nanos(step, "at_us")), nanos(step, "remaining_us"));
            }
        }
    }

    public static void grantsThatNeedNoClaimFirstAreThoseOfTheVectors() throws Exception {
        for (Json each : cases("claims.json", "cases")) {
            boolean acts = new Hold.Terms(nanos(each, "stop_before_us"), 0).mayActBeforeClaim(
                    nanos(each, "duration_ms"), nanos(each, "valid_for_ms"), nanos(each, "elapsed_us"));
            equal(each.text("name") + acts, each.text("name") + each.text("acts_with_one_clock"));
        }
    }

    public static void requestIdsCountUpAndEndAtRandom() {
        String[] one = Acquire.numberedId().split("/");
        String[] next = Acquire.numberedId().split("/");
        equal(List.of(one.length, one[0], one[1], one[3].equals(next[3])), List.of(4, "tenure.dev", next[1], false));
        equal(Long.parseLong(next[2]) > Long.parseLong(one[2]), true);
    }

    public static void timeIsThatOfTheVectors() throws Exception {
        for (Json each : cases("clocks.json", "cases")) {
            long[] clocks = {0, 1L << 60};
            var clock = new Clock(() -> clocks[0], () -> clocks[1], 0);
            long sent = pass(clock, clocks, each.list("before"));
            equal(pass(clock, clocks, each.list("after")) - sent, nanos(each, "elapsed_ms"));
        }
    }

    private static long pass(Clock clock, long[] clocks, List<Json> steps) {
        for (Json step : steps) {
            clocks[0] += nanos(step, "awake_ms");
            clocks[1] += nanos(step, "counting_ms");
            clock.read();
        }
        return clock.read();
    }

    public static void ticksOfAWallClockAndPausesAddNoTime() {
        long tick = 16 * Clock.MILLISECOND;
        long[] time = {0, 0};
        var clock = new Clock(() -> time[0] += ++time[1] % 7 == 0 ? Clock.SECOND : Clock.MILLISECOND,
                () -> time[0] / tick * tick, Clock.WALL_TICK);
        for (int reading = 0; reading < 1000; reading++) {
            equal(clock.read() - time[0] <= Clock.WALL_TICK, true);
        }
    }

    public static void aTenthOfTheDurationCoversTheFastestSlewOfChrony() {
        long duration = 15 * Clock.SECOND;
        var hold = new Hold(1, Hold.Terms.of(duration, Duration.ofNanos(duration / 10)), 0, duration);
        equal(hold.remaining(duration * 11 / 12), 0L);
    }

    public static void kindsOfErrorsAreThoseOfTheVectors() throws Exception {
        for (Json each : cases("retries.json", "cases")) {
            var details = new ArrayList<Object>();
            if (each.has("reason")) {
                details.add(Map.of("domain", "tenure.dev", "reason", each.text("reason")));
            }
            if (each.has("retry_after_ms")) {
                details.add(Map.of("retryDelay", Json.seconds(nanos(each, "retry_after_ms"))));
            }
            var error = new Json(Map.of("status", each.text("status"), "details", details));
            var kind = TenureException.ofAnswer("", (int) each.number("http"), error, false).kind();
            equal(kind.name().toLowerCase(Locale.ROOT), each.text("class"));
        }
    }

    public static void batchesAreThoseOfTheVectors() throws Exception {
        for (Json each : cases("batching.json", "cases")) {
            var holds = new ArrayList<Hold>();
            for (Json group : each.list("holds")) {
                long sent = nanos(group, "remaining_ms") - Hold.safeDuration(60 * Clock.SECOND);
                var hold = new Hold(1, new Hold.Terms(0, nanos(group, "renew_every_ms")), sent, 60 * Clock.SECOND);
                hold.due = group.has("due_in_ms") ? nanos(group, "due_in_ms") : Hold.UNANSWERED;
                holds.addAll(Collections.nCopies((int) group.number("count"), hold));
            }
            equal(Keeper.batches(holds, 0).stream().map(List::size).toList().toString(), each.text("messages"));
        }
    }

    public static void standbyDecisionsAreThoseOfTheVectors() throws Exception {
        for (Json each : cases("standby.json", "direct")) {
            var known = new ArrayList<InetAddress>();
            for (Json address : each.list("addresses")) {
                known.add(InetAddress.getByName(address.text("ip")));
            }
            boolean isDirect = Standby.isDirect(each.text("announced"), known, (int) each.number("port"));
            equal(isDirect, each.text("direct").equals("true"));
        }
        for (Json each : cases("standby.json", "next")) {
            equal(Standby.next(List.of(each.text("others").split(" ")), each.text("failed")), each.text("next"));
        }
        for (Json each : cases("standby.json", "backoff")) {
            equal(Standby.backoff(each.number("rejections")), each.number("factor"));
        }
        for (Json each : cases("standby.json", "caps")) {
            equal(Standby.cap(each.number("descriptors")), each.number("cap"));
        }
    }

    public static void jsonThatIsCutOffIsRefused() throws Exception {
        String text = Json.write(Map.of("a", List.of(12, true, "\"\\\n", Map.of())));
        equal(Json.write(Json.parse(text).value()), text);
        for (int length = 0; length < text.length(); length++) {
            String part = text.substring(0, length);
            fails(RuntimeException.class, () -> Json.parse(part));
        }
    }

    static List<Json> cases(String file, String list) throws IOException {
        var path = Path.of(System.getProperty("sdk.dir"), "../../sdk-tests", file);
        List<Json> cases = Json.parse(Files.readString(path)).list(list);
        equal(cases.isEmpty(), false);
        return cases;
    }

    static long nanos(Json object, String field) {
        return object.number(field) * (field.endsWith("_ms") ? Clock.MILLISECOND : 1000);
    }
}
