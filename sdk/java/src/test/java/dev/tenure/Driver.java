package dev.tenure;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.io.PrintWriter;
import java.io.StringWriter;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.math.BigDecimal;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.OptionalInt;
import java.util.concurrent.CancellationException;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;

/** Translates the commands of the suite of behaviour, which sdk-tests/README.md describes, into calls. */
final class Driver {
    private static final class WorkFailed extends Exception {
        private static final long serialVersionUID = 1;

        WorkFailed() {
            super("the work fails, as the command asks");
        }
    }

    private final Map<String, Lease> leases = new HashMap<>();
    /** The values have the type ShardGroup. */
    private final Map<String, Object> groups = new HashMap<>();
    private Client client;

    public static void main(String[] args) throws IOException {
        var driver = new Driver();
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        var output = new PrintStream(System.out, true, StandardCharsets.UTF_8);
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            Json command = Json.parse(line);
            output.println(Json.write(driver.answer(command)));
            if (texts(command, "steps").contains("close")) {
                break;
            }
        }
    }

    private Map<String, Object> answer(Json command) {
        try {
            var answer = new HashMap<String, Object>(run(command));
            answer.put("ok", true);
            return answer;
        } catch (Exception error) {
            // The frames are left out, because a scene would find its words in the names of classes.
            var text = new StringWriter();
            error.printStackTrace(new PrintWriter(text));
            text.append(error instanceof TenureException failure ? failure.reason() + " " + failure.kind() : "");
            return Map.of("ok", false, "error", text.toString().replaceAll("\\R\\s+(at |\\.\\.\\. ).*", ""));
        }
    }

    private Map<String, Object> run(Json command) throws Exception {
        String name = command.text("name");
        switch (command.text("do")) {
            case "connect" -> {
                client = connect(command);
                return Map.of("shown", client.toString());
            }
            case "acquire" -> {
                return keep(command, granted(options(client, command).tryAcquire(patience(command))));
            }
            case "acquire_all" -> {
                return Map.of("tokens", acquireAll(command));
            }
            case "campaign" -> {
                return keep(command, options(client, command).election().campaign());
            }
            case "held" -> {
                return Map.of("held", !leases.get(name).remaining().isZero());
            }
            case "yielding" -> {
                Lease lease = leases.get(name);
                boolean requested = comes((Future<?>) call(lease, "yieldRequested"), command);
                Optional<?> left = (Optional<?>) call(lease, "yieldIn");
                return with("requested", requested, "yield_in_ms", left.map(time -> ((Duration) time).toMillis()));
            }
            case "lost" -> {
                var lost = leases.get(name).lost();
                boolean isLost = comes(lost, command);
                return with("lost", isLost, "reason", isLost ? Optional.of(lost.get().getMessage()) : Optional.empty());
            }
            case "subleases" -> {
                return Map.of("holders", subleases(name));
            }
            case "release" -> {
                if (command.has("successor")) {
                    call(leases.get(name), "releaseTo", command.text("successor"));
                } else {
                    leases.get(name).release();
                }
            }
            case "yield" -> requestYield(command);
            case "lead" -> lead(command);
            case "lead_once" -> leadOnce(command);
            case "cancelled" -> cancelled(command);
            default -> {
                return runJob(command, name);
            }
        }
        return Map.of();
    }

    private void lead(Json command) throws Exception {
        Election election = options(client, command).election();
        try {
            election.run(lease -> {
                try {
                    Thread.sleep(Long.MAX_VALUE);
                } catch (InterruptedException stop) {
                    if (isSet(command, "fail")) {
                        throw new WorkFailed();
                    }
                }
            });
        } catch (LeaseLostException lost) {
            election.run(lease -> { });
        }
    }

    private void leadOnce(Json command) throws Exception {
        try {
            options(client, command).election().run(lease -> {
                try {
                    Thread.sleep(isSet(command, "until_stopped") ? Long.MAX_VALUE : 0);
                } catch (InterruptedException stop) {
                    // The work is told to stop, and ends well.
                }
                if (isSet(command, "fail")) {
                    throw new WorkFailed();
                }
            });
        } catch (LeaseLostException | WorkFailed ended) {
            // The scene reads the result from the cluster.
        }
    }

    /** Runs a command for shards or scheduled runs. */
    private Map<String, Object> runJob(Json command, String name) throws Exception {
        Instant due = Instant.ofEpochMilli(command.number("due_ms"));
        switch (command.text("do")) {
            case "join" -> {
                groups.put(name, call(options(client, command), "shardGroup", (int) command.number("count")));
            }
            case "next_shard" -> {
                return nextShard(name, patience(command));
            }
            case "close_client" -> client.close();
            case "leave" -> call(groups.get(name), "leave");
            case "close_group" -> call(groups.get(name), isSet(command, "keep") ? "closeKeepingShards" : "close");
            case "once" -> {
                List<?> arguments = command.has("wait_ms") ? List.of(due, patience(command)) : List.of(due);
                var run = (Optional<?>) call(options(client, command), "once", arguments.toArray());
                return run.isPresent() ? keep(command, (Lease) run.get()) : Collections.singletonMap("token", null);
            }
            case "set_result" -> {
                Object result = Class.forName("dev.tenure.HoldResult").getConstructors()[0]
                        .newInstance(isSet(command, "fail"), (int) command.number("code"), command.text("message"));
                call(leases.get(name), "setResult", result);
            }
            case "results" -> {
                Object results = ((Optional<?>) call(client.get(name).orElseThrow(), "results")).orElseThrow();
                Object last = call(results, "last");
                return Map.of("failures", call(results, "failures"), "failed", call(last, "failed"),
                        "code", call(last, "code"), "message", call(last, "message"));
            }
            case "complete" -> call(leases.get(name), "complete");
            case "run_once" -> {
                return Map.of("ran", runOnce(command, due));
            }
            default -> throw new IllegalArgumentException("the driver cannot do " + command.text("do"));
        }
        return Map.of();
    }

    private Map<String, Object> nextShard(String name, Duration wait) throws Exception {
        Map<String, Object> answer = with("ended", false, "token", Optional.empty());
        answer.put("number", null);
        try {
            var next = (Optional<?>) call(groups.get(name), "next", wait);
            answer.put("ended", next.isEmpty());
            if (next.isPresent()) {
                int number = ((OptionalInt) call(next.get(), "number")).orElseThrow();
                answer.putAll(keep(new Json(Map.of("name", name + ":" + number)), (Lease) next.get()));
            }
        } catch (TimeoutException over) {
            // No shard has come, and the group goes on.
        }
        return answer;
    }

    private Object runOnce(Json command, Instant due) throws Exception {
        Election.Work<Exception> work = run -> {
            if (command.has("next_due_ms")) {
                call(run, "setNextDue", Instant.ofEpochMilli(command.number("next_due_ms")));
            }
            if (isSet(command, "cancel")) {
                throw new CancellationException();
            } else if (isSet(command, "fail")) {
                throw new WorkFailed();
            }
        };
        try {
            return call(options(client, command), "runOnce", due, work);
        } catch (WorkFailed | CancellationException failed) {
            return true;
        }
    }

    private Map<String, Object> keep(Json command, Lease lease) throws Exception {
        leases.put(command.text(command.has("as") ? "as" : "name"), lease);
        boolean hasNumbers = method(lease, "number", 0) != null;
        OptionalInt number = hasNumbers ? (OptionalInt) call(lease, "number") : OptionalInt.empty();
        return with("token", lease.token(), "number", number.stream().boxed().findAny());
    }

    private List<Object> acquireAll(Json command) throws Exception {
        var requests = new ArrayList<LeaseBuilder>();
        for (Json each : command.list("leases")) {
            requests.add(options(client, each));
        }
        var all = (List<?>) granted((Optional<?>) call(client, "tryAcquireAll", requests, patience(command)));
        var tokens = new ArrayList<Object>();
        for (Json each : command.list("leases")) {
            tokens.add(keep(each, (Lease) all.get(tokens.size())).get("token"));
        }
        return tokens;
    }

    private void requestYield(Json command) throws Exception {
        Object options = Class.forName("dev.tenure.YieldOptions").getConstructor().newInstance();
        if (command.has("drain_ms")) {
            call(options, "drain", millis(command, "drain_ms"));
        }
        call(options, "successor", command.text("successor"));
        call(client, "requestYield", command.text("name"), options);
    }

    private List<Object> subleases(String name) throws Exception {
        var holders = new ArrayList<Object>();
        for (LeaseInfo lease : client.list((Selection) call(Selection.all(), "subleasesOf", name)).leases()) {
            if (lease.state().equals("HELD")) {
                int number = ((OptionalInt) call(lease, "number")).orElseThrow();
                holders.add(Map.of("number", number, "holder", lease.holder(), "weight", call(lease, "weight")));
            }
        }
        return holders;
    }

    private static Client connect(Json command) throws Exception {
        ClientBuilder builder = Client.builder();
        if (command.has("urls")) {
            builder.urls(texts(command, "urls").toArray(String[]::new));
        }
        if (command.has("timeout_ms")) {
            builder.timeout(millis(command, "timeout_ms"));
        }
        if (command.has("ca")) {
            builder.caFile(path(command, "ca"));
        }
        if (command.has("cert") || command.has("key")) {
            builder.certificate(path(command, "cert"), path(command, "key"));
        }
        if (command.has("token_file")) {
            builder.tokenFile(path(command, "token_file"));
        }
        if (command.has("token")) {
            builder.bearerToken(command.text("token"));
        }
        switchOn(builder, command, "discovery");
        if (command.text("standby_connection").equals("false")) {
            call(builder, "standbyConnection", false);
        }
        return builder.build();
    }

    private static LeaseBuilder options(Client client, Json command) throws Exception {
        LeaseBuilder builder = client.lease(command.text("name"));
        if (command.has("holder")) {
            builder.holder(command.text("holder"));
        }
        if (command.has("duration_ms")) {
            builder.duration(millis(command, "duration_ms"));
        }
        switchOn(builder, command, "reclaim");
        switchOn(builder, command, "shared");
        if (isSet(command, "at_most_once")) {
            call(builder, "atMostOnce", true);
        }
        for (String option : List.of("limit", "weight", "priority")) {
            if (command.has(option)) {
                call(builder, option, command.number(option));
            }
        }
        if (command.has("preempt_after_ms")) {
            call(builder, "preemptAfter", millis(command, "preempt_after_ms"));
        }
        if (command.has("drain_ms")) {
            call(builder, "drain", millis(command, "drain_ms"));
        }
        return builder;
    }

    private static void cancelled(Json command) throws Exception {
        Client own = Client.builder().build();
        Lease lease = options(own, command).acquire();
        for (String step : texts(command, "steps")) {
            Thread.currentThread().interrupt();
            try {
                if (step.equals("release")) {
                    lease.release();
                } else {
                    own.close();
                }
            } catch (TenureException | InterruptedException ignored) {
                // The scene asks the replicas what has happened.
            }
        }
        Thread.interrupted();
    }

    private static boolean isSet(Json command, String flag) {
        return command.text(flag).equals("true");
    }

    private static void switchOn(Object builder, Json command, String option) throws Exception {
        if (isSet(command, option)) {
            call(builder, option, true);
        }
    }

    /** Calls a method by its name, so that the driver also builds against a release that lacks it. */
    private static Object call(Object target, String name, Object... arguments) throws Exception {
        Method method = method(target, name, arguments.length);
        if (method == null) {
            throw new NoSuchMethodException("this SDK lacks an option or a call of the command");
        }
        try {
            return method.invoke(target, arguments);
        } catch (InvocationTargetException wrapped) {
            throw wrapped.getCause() instanceof Exception cause ? cause : wrapped;
        }
    }

    private static Method method(Object target, String name, int parameters) {
        for (Method method : target.getClass().getMethods()) {
            if (method.getName().equals(name) && method.getParameterCount() == parameters) {
                return method;
            }
        }
        return null;
    }

    private static <T> T granted(Optional<T> answer) {
        return answer.orElseThrow(() -> new IllegalStateException("somebody else holds the lease"));
    }

    /** Tells whether a future completes within the wait of a command. */
    private static boolean comes(Future<?> future, Json command) throws Exception {
        try {
            future.get(patience(command).toNanos(), TimeUnit.NANOSECONDS);
            return true;
        } catch (TimeoutException over) {
            return false;
        }
    }

    /** Returns an answer whose second field may be null. */
    private static Map<String, Object> with(String field, Object value, String other, Optional<?> optional) {
        var answer = new HashMap<String, Object>(Map.of(field, value));
        answer.put(other, optional.orElse(null));
        return answer;
    }

    private static Duration patience(Json command) {
        return command.has("wait_ms") ? millis(command, "wait_ms") : Duration.ZERO;
    }

    private static List<String> texts(Json command, String field) {
        return command.list(field).stream().map(each -> (String) each.value()).toList();
    }

    private static Path path(Json command, String field) {
        return command.has(field) ? Path.of(command.text(field)) : null;
    }

    private static Duration millis(Json command, String field) {
        return Duration.ofNanos(new BigDecimal(command.text(field)).movePointRight(6).longValue());
    }
}
