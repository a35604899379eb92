package dev.tenure;

import java.io.FileDescriptor;
import java.io.FileOutputStream;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.locks.LockSupport;
import java.util.function.BooleanSupplier;

/** The work of the election matrix's application, with the faults that sdk-tests/README.md describes. */
final class FaultyWork {
    private static final long STEP_MICROS =
            1000 * Long.parseLong(System.getenv().getOrDefault("ELECTION_STEP_MS", "10"));
    private static final FileOutputStream OUT = new FileOutputStream(FileDescriptor.out);

    private final String fault;
    private final long durationMicros;
    private final long slowStopMicros;
    private final AtomicBoolean hasFilledHeap = new AtomicBoolean();

    FaultyWork(String fault, Duration duration, Duration slowStop) {
        this.fault = fault;
        durationMicros = duration.toMillis() * 1000;
        slowStopMicros = slowStop.toMillis() * 1000;
    }

    /** Runs one term. {@code leads} is true if any of the SDK's leadership checks is. */
    void run(long token, BooleanSupplier leads, BooleanSupplier isCancelled) throws InterruptedException {
        switch (fault) {
            case "panic" -> {
                var task = new Thread(() -> uncheckedStep(token, durationMicros / 4));
                task.setDaemon(false);
                task.start();
                Thread.sleep(100);
                throw new IllegalStateException("the work has failed");
            }
            case "close" -> {
                while (!isCancelled.getAsBoolean()) {
                    uncheckedStep(token, durationMicros / 5);
                }
            }
            case "full-heap" -> workUntilInterrupted(token);
            case "stuck" -> checkedSteps(token, leads, () -> false);
            default -> checkedSteps(token, leads, isCancelled);
        }
        if (fault.equals("slow-stop")) {
            System.out.println("stopping");
            for (long end = micros() + slowStopMicros; micros() < end; ) {
                pause();
            }
        }
    }

    private void checkedSteps(long token, BooleanSupplier leads, BooleanSupplier isCancelled) {
        long elected = micros();
        while (!isCancelled.getAsBoolean()) {
            long now = micros();
            if (leads.getAsBoolean()) {
                printWork(now, token);
            }
            if (fault.equals("block") && now - elected > 300_000) {
                while (micros() - now < STEP_MICROS) {
                    Thread.onSpinWait();
                }
            } else {
                pause();
            }
        }
    }

    private static void uncheckedStep(long token, long lengthMicros) {
        for (long end = micros() + lengthMicros; micros() < end; ) {
            printWork(micros(), token);
            pause();
        }
    }

    private void workUntilInterrupted(long token) {
        if (!hasFilledHeap.getAndSet(true)) {
            new Thread(() -> {
                for (long start = micros() + 1_000_000; micros() < start; ) {
                    pause();
                }
                FullHeap.fill(1500);
                FullHeap.free();
                System.out.println("heap is free");
            }).start();
        }
        while (!Thread.currentThread().isInterrupted()) {
            try {
                printWork(micros(), token);
            } catch (OutOfMemoryError full) {
                // The work goes on, as a server does after a failed request.
            }
            pause();
        }
    }

    /** Writes a whole line or nothing, even on a full heap. */
    private static void printWork(long at, long token) {
        try {
            OUT.write(("working " + at + " " + token + "\n").getBytes(StandardCharsets.US_ASCII));
        } catch (IOException failure) {
            throw new UncheckedIOException(failure);
        }
    }

    /** Sleeps for one step, also on an interrupted thread. */
    private static void pause() {
        boolean interrupted = Thread.interrupted();
        LockSupport.parkNanos(STEP_MICROS * 1000);
        if (interrupted) {
            Thread.currentThread().interrupt();
        }
    }

    static long micros() {
        return ChronoUnit.MICROS.between(Instant.EPOCH, Instant.now());
    }
}
