package dev.tenure;

import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.util.Comparator;
import java.util.Deque;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.Callable;
import java.util.concurrent.ConcurrentLinkedDeque;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/** Runs the public methods of the test classes. An argument is a regular expression that selects them by name. */
final class Runner {
    interface Action {
        void run() throws Exception;
    }

    /** The actions that follow the present test, the newest first. */
    static final Deque<Action> CLEANUPS = new ConcurrentLinkedDeque<>();

    public static void main(String[] args) throws Exception {
        System.setProperty("jdk.net.hosts.file", ConnectionTests.hostsFile().toString());
        var selected = Pattern.compile(args.length == 0 ? "" : args[0]).asPredicate();
        List<Method> tests = Stream
                .of(VectorTests.class, ReplicaTests.class, SharingTests.class, ConnectionTests.class,
                        SettingsTests.class, JobTests.class, LossTests.class, RecoveryTests.class)
                .flatMap(tested -> Stream.of(tested.getDeclaredMethods()))
                .filter(method -> Modifier.isPublic(method.getModifiers()) && selected.test(method.getName()))
                .sorted(Comparator.comparing(Method::getName)).toList();
        int failed = 0;
        for (Method test : tests) {
            try {
                spawn(() -> test.invoke(null)).get(90, TimeUnit.SECONDS);
                System.out.println("ok     " + test.getName());
            } catch (Exception failure) {
                failed++;
                System.out.println("FAILED " + test.getName());
                failure.printStackTrace();
            }
            while (!CLEANUPS.isEmpty()) {
                CLEANUPS.pop().run();
            }
        }
        List<Method> parallel = ParallelTests.select(selected);
        failed += ParallelTests.run(parallel);
        int count = tests.size() + parallel.size();
        System.out.println(failed + " of " + count + " tests failed.");
        System.exit(failed > 0 || count == 0 ? 1 : 0);
    }

    static <T> Future<T> spawn(Callable<T> work) {
        var task = new FutureTask<>(work);
        Transport.THREADS.execute(task);
        return task;
    }

    static void equal(Object got, Object want) {
        if (!Objects.deepEquals(got, want)) {
            throw new AssertionError("got " + got + ", want " + want);
        }
    }

    static <T extends Exception> T fails(Class<T> type, Action action) throws Exception {
        try {
            action.run();
        } catch (Exception error) {
            if (type.isInstance(error)) {
                return type.cast(error);
            }
            throw error;
        }
        throw new AssertionError("got no " + type.getSimpleName());
    }
}
