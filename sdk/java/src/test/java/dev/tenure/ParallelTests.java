package dev.tenure;

import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.function.Predicate;
import java.util.stream.Stream;

/** Runs the tests that mostly wait, several at a time. Their cleanups follow the last of them. */
final class ParallelTests {
    private static final int MAX_TESTS = 8;

    private ParallelTests() {}

    static List<Method> select(Predicate<String> selected) {
        return Stream
                .of(HeapTests.class, OverloadTests.class, RunUntilTests.class, HealthCheckTests.class,
                        CloseTests.class, LossLogTests.class, HeartbeatTests.class, CredentialTests.class,
                        TestServerTests.class, ReadmeTests.class, TermPolicyTests.class, ReportTests.class,
                        GuardTests.class, ElectorTests.class, RenewalPolicyTests.class)
                .flatMap(type -> Stream.of(type.getDeclaredMethods()).sorted(Comparator.comparing(Method::getName)))
                .filter(method -> Modifier.isPublic(method.getModifiers()) && selected.test(method.getName()))
                .toList();
    }

    /** Returns the number of failures. */
    static int run(List<Method> tests) throws Exception {
        var pool = Executors.newFixedThreadPool(MAX_TESTS);
        var runs = new ArrayList<Callable<Boolean>>();
        tests.forEach(test -> runs.add(() -> passes(test)));
        int failed = 0;
        for (Future<Boolean> result : pool.invokeAll(runs)) {
            failed += result.get() ? 0 : 1;
        }
        pool.shutdown();
        while (!Runner.CLEANUPS.isEmpty()) {
            Runner.CLEANUPS.pop().run();
        }
        return failed;
    }

    private static boolean passes(Method test) {
        try {
            Runner.spawn(() -> test.invoke(null)).get(90, TimeUnit.SECONDS);
            System.out.println("ok     " + test.getName());
            return true;
        } catch (Exception failure) {
            System.out.println("FAILED " + test.getName());
            failure.printStackTrace();
            return false;
        }
    }
}
