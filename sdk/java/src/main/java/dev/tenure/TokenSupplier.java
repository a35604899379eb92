package dev.tenure;

import java.io.IOException;
import java.util.concurrent.Callable;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;

/**
 * Caches the token that a function of the application returns. The function runs on other threads, and requests use the
 * last good token while it is slow or fails.
 */
final class TokenSupplier implements Callable<String> {
    private static final long MAX_AGE = 5 * Clock.SECOND;
    private static final long RETRY_DELAY = 250 * Clock.MILLISECOND;
    /** How long after the start of a call requests wait for it, if they have a token that was not rejected. */
    private static final long SHORT_WAIT = 50 * Clock.MILLISECOND;
    private static final long LONG_WAIT = Clock.SECOND;
    /** The time after which a call counts as hung, so that another may start beside it. */
    private static final long HUNG_AFTER = 10 * Clock.SECOND;
    private static final int MAX_CALLS = 4;

    private final Callable<String> function;
    private final Warnings warnings;
    private String token;
    private boolean isRejected;
    /** The type of the last failure. Its message may contain a secret. */
    private String failure;
    private int calls;
    private long startedAt;
    /** Opens when the newest call has ended. It is null before the first. */
    private CountDownLatch finished;

    TokenSupplier(Callable<String> function, Warnings warnings) {
        this.function = function;
        this.warnings = warnings;
    }

    /** Makes the next request ask for a new token. */
    synchronized void reject() {
        isRejected = true;
    }

    @Override
    public String call() throws IOException {
        CountDownLatch pending;
        long wait;
        synchronized (this) {
            refreshIfDue(Clock.now());
            pending = finished;
            wait = token == null ? LONG_WAIT : startedAt + (isRejected ? LONG_WAIT : SHORT_WAIT) - Clock.now();
        }
        try {
            if (pending != null) {
                pending.await(wait, TimeUnit.NANOSECONDS);
            }
        } catch (InterruptedException interrupted) {
            Thread.currentThread().interrupt();
        }
        synchronized (this) {
            if (token == null) {
                throw new IOException("tokenSupplier " + (failure == null ? "has not returned a token yet" : failure));
            }
            return token;
        }
    }

    private void refreshIfDue(long now) {
        long interval = failure != null ? RETRY_DELAY : isRejected ? 0 : MAX_AGE;
        boolean isDue = finished == null || now - startedAt >= (finished.getCount() > 0 ? HUNG_AFTER : interval);
        if (isDue && calls < MAX_CALLS) {
            var done = new CountDownLatch(1);
            if (Threads.tryStart(() -> fetch(done))) {
                calls++;
                startedAt = now;
                finished = done;
            }
        }
    }

    private void fetch(CountDownLatch done) {
        String fetched = null;
        String problem = "has failed";
        try {
            String text = function.call();
            text = text == null ? "" : TextFile.trim(text);
            fetched = text.matches("[ -~]+") ? text : null;
            problem = fetched == null ? "must return one line of ASCII that is not empty" : null;
        } catch (Exception | Error thrown) {
            problem = "threw " + thrown.getClass().getName();
        } finally {
            finish(done, fetched, problem);
        }
        if (problem != null) {
            warnings.warn("tokenSupplier", "tokenSupplier " + problem + "; any earlier token stays in use");
        }
    }

    private synchronized void finish(CountDownLatch done, String fetched, String problem) {
        calls--;
        // A call that has hung must not replace the token of a later one.
        if (done == finished || token == null) {
            failure = problem;
            if (fetched != null) {
                token = fetched;
                isRejected = false;
            }
        }
        done.countDown();
    }
}
