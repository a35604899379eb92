package dev.tenure;

import static dev.tenure.Runner.equal;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.regex.Pattern;
import java.util.stream.Collectors;

/** Compiles and runs the examples of the README as they are printed. */
final class ReadmeTests {
    private static final Pattern EXAMPLE = Pattern.compile("(?s)```java\n(.*?public class (\\w+).*?)```");
    /** The examples that end by themselves, and the beginning of a line that each prints. */
    private static final Map<String, String> LAST_WORDS = Map.of("FailoverTest", "the failover works",
            "Nodes", "node-1 is READY", "Report", "step 3 with token", "Sharing", "stepping down",
            "Jobs", "shard 3 has drained");

    private ReadmeTests() {}

    public static void theElectionOfTheReadmeHandsOverAtSigterm() throws Exception {
        equal(examples().get("Scheduler").lines().count() < 25, true);
        Process leader = start("Scheduler");
        String first = leader.inputReader().readLine();
        equal(first.matches("working with token \\d+"), true);
        Process standby = start("Scheduler");
        Client client = Support.client();
        Support.eventually(() -> client.get("scheduler").orElseThrow().waiters() == 1);
        leader.toHandle().destroy();
        equal(standby.inputReader().readLine().equals(first), false);
        standby.toHandle().destroy();
        equal(List.of(leader.waitFor(), standby.waitFor(), Support.state("scheduler")), List.of(143, 143, "FREE"));
    }

    public static void theElectorOfTheReadmeOutlivesMainAndReleasesInItsHook() throws Exception {
        Process leader = start("Background");
        equal(leader.inputReader().lines().anyMatch(line -> line.startsWith("working with token")), true);
        Thread.sleep(500);
        equal(List.of(leader.isAlive(), Support.state("background")), List.of(true, "HELD"));
        leader.toHandle().destroy();
        equal(leader.inputReader().lines().anyMatch("no longer leading"::equals), true);
        equal(List.of(leader.waitFor(), Support.state("background")), List.of(143, "FREE"));
    }

    public static void theOtherExamplesOfTheReadmeRun() throws Exception {
        equal(examples().size(), LAST_WORDS.size() + 2);
        for (var example : LAST_WORDS.entrySet()) {
            Process java = start(example.getKey());
            List<String> lines = java.inputReader().lines().toList();
            equal(List.of(example.getKey(), java.waitFor(), lines.stream().anyMatch(
                    line -> line.startsWith(example.getValue()))), List.of(example.getKey(), 0, true));
        }
    }

    private static Map<String, String> examples() throws IOException {
        String readme = Files.readString(Path.of(System.getProperty("sdk.dir"), "README.md"));
        return EXAMPLE.matcher(readme).results().collect(Collectors.toMap(it -> it.group(2), it -> it.group(1)));
    }

    private static Process start(String name) throws IOException {
        Path file = Files.writeString(Path.of(System.getProperty("java.class.path"), name + ".java"),
                examples().get(name));
        return Support.start(Support.java(file.toString()));
    }
}
