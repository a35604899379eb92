package dev.tenure;

import dev.tenure.TenureException.Kind;
import java.net.ConnectException;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.Executor;
import java.util.concurrent.Flow;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import javax.net.ssl.SSLHandshakeException;

/** One request to one replica. Its lines pass through a queue, so that a reader can time out and be interrupted. */
final class Attempt implements Flow.Subscriber<String>, AutoCloseable {
    private static final Object END = new Object();
    /** The time for the end of a response after its last message. Only then is a connection reused. */
    private static final Executor AFTER_DRAIN =
            CompletableFuture.delayedExecutor(50, TimeUnit.MILLISECONDS, Transport.THREADS);

    private final Call call;
    private final int index;
    private final String url;
    /** The lines, and then END or a Throwable. */
    private final LinkedBlockingQueue<Object> arrivals = new LinkedBlockingQueue<>();
    private final CompletableFuture<?> response;
    private volatile Flow.Subscription subscription;
    private volatile int httpStatus;
    private volatile boolean complete;

    Attempt(Call call, long timeout) {
        this.call = call;
        index = call.transport.current.get();
        url = call.transport.urls.get(index);
        HttpRequest request = call.transport.request(url + call.path.get(), call.body, timeout);
        response = call.transport.http.sendAsync(request, head -> {
            httpStatus = head.statusCode();
            return HttpResponse.BodySubscribers.fromLineSubscriber(this);
        });
        response.whenComplete((ignored, error) -> {
            if (error != null) {
                onError(error instanceof CompletionException ? error.getCause() : error);
            }
        });
    }

    /** Returns the next message. The reader stops after the last one, so the end of the answer is a failure. */
    Json next(long timeout) throws InterruptedException {
        TenureException failure;
        try {
            String text = read(Clock.now() + timeout);
            Json message = text.startsWith("{") ? Json.parse(text) : new Json(null);
            if (httpStatus != 200 || !message.has("header")) {
                throw TenureException.ofAnswer(url, httpStatus, message.get("error"));
            }
            call.check.accept(message);
            return message;
        } catch (TenureException error) {
            failure = error;
        } catch (RuntimeException error) {
            failure = new TenureException(Kind.OUTCOME_UNKNOWN, url + ": the answer is cut off or malformed", error);
        }
        if (failure.isTemporary()) {
            avoidReplica();
        }
        throw failure;
    }

    void avoidReplica() {
        call.transport.current.compareAndSet(index, (index + 1) % call.transport.urls.size());
    }

    /** Returns a line of a stream, or the whole of another response. */
    private String read(long deadline) throws InterruptedException {
        var text = new StringBuilder();
        while (true) {
            Object arrival = arrivals.poll(deadline - Clock.now(), TimeUnit.NANOSECONDS);
            call.checkOpen();
            boolean isStream = call.maxSilence > 0 && httpStatus == 200;
            if (arrival instanceof String line) {
                subscription.request(1);
                if (isStream) {
                    return line;
                }
                text.append(line);
            } else if (arrival instanceof Throwable error) {
                boolean unsent = error instanceof ConnectException || error instanceof SSLHandshakeException;
                throw new TenureException(unsent ? Kind.NOT_APPLIED : Kind.OUTCOME_UNKNOWN, url + ": " + error, error);
            } else if (arrival == null) {
                throw TenureException.unknown(url + ": the replica did not answer in time");
            } else if (isStream) {
                throw TenureException.unknown(url + ": the answer broke off");
            } else {
                return text.toString();
            }
        }
    }

    @Override
    public void onSubscribe(Flow.Subscription subscription) {
        this.subscription = subscription;
        subscription.request(2);
    }

    @Override
    public void onNext(String line) {
        arrivals.add(line);
    }

    @Override
    public void onError(Throwable error) {
        arrivals.add(error);
    }

    @Override
    public void onComplete() {
        complete = true;
        arrivals.add(END);
    }

    @Override
    public void close() {
        arrivals.add(END);
        AFTER_DRAIN.execute(() -> {
            if (!complete) {
                response.cancel(true);
            }
        });
    }
}
