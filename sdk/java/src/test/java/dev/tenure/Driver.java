package dev.tenure;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.io.PrintWriter;
import java.io.StringWriter;
import java.math.BigDecimal;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/** Translates the commands of the suite of behaviour, which sdk-tests/README.md describes, into calls. */
final class Driver {
    private final Map<String, Lease> leases = new HashMap<>();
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
                return keep(options(client, command).tryAcquire()
                        .orElseThrow(() -> new IllegalStateException("somebody else holds the lease")));
            }
            case "campaign" -> {
                return keep(options(client, command).election().campaign());
            }
            case "held" -> {
                return Map.of("held", !leases.get(name).remaining().isZero());
            }
            case "release" -> leases.get(name).release();
            case "cancelled" -> cancelled(command);
            default -> throw new IllegalArgumentException("the driver cannot do " + command.text("do"));
        }
        return Map.of();
    }

    private Map<String, Object> keep(Lease lease) {
        leases.put(lease.name(), lease);
        return Map.of("token", lease.token());
    }

    private static Client connect(Json command) throws ReflectiveOperationException {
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
        return builder.build();
    }

    private static LeaseBuilder options(Client client, Json command) throws ReflectiveOperationException {
        LeaseBuilder builder = client.lease(command.text("name"));
        if (command.has("holder")) {
            builder.holder(command.text("holder"));
        }
        if (command.has("duration_ms")) {
            builder.duration(millis(command, "duration_ms"));
        }
        switchOn(builder, command, "reclaim");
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

    /** Sets an option by its name, so that the driver also builds against a release that lacks it. */
    private static void switchOn(Object builder, Json command, String option) throws ReflectiveOperationException {
        if (command.text(option).equals("true")) {
            try {
                builder.getClass().getMethod(option, boolean.class).invoke(builder, true);
            } catch (NoSuchMethodException missing) {
                throw new NoSuchMethodException("this SDK lacks an option of the command");
            }
        }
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
