package dev.tenure;

import static dev.tenure.Runner.equal;

import java.util.List;

/** Checks that work is interrupted while the heap is still full, and that the client recovers. */
final class HeapTests {
    private HeapTests() {}

    public static void runSurvivesAFullHeap() throws Exception {
        equal(output("run"), List.of("stopped", "renewed"));
    }

    public static void runUntilSurvivesAFullHeap() throws Exception {
        equal(output("until"), List.of("stopped", "renewed"));
    }

    private static List<String> output(String call) throws Exception {
        return Support.start(Support.java("-Xmx16m", HeapLeader.class.getName(), call)).inputReader().lines().toList();
    }
}
