package dev.tenure;

import dev.tenure.TenureException.Kind;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.Executor;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicInteger;
import javax.net.ssl.SSLContext;

/** The replicas of a client. Calls go to one of them until that fails, and then to the next. */
final class Transport {
    /** The time that one replica has for its first message. */
    static final long ATTEMPT_TIMEOUT = 3 * Clock.SECOND;
    /** The threads of all clients. The common pool is not used, because the work of the program could fill it. */
    static final Executor THREADS = Executors.newCachedThreadPool(task -> {
        var thread = new Thread(task, "tenure");
        thread.setDaemon(true);
        return thread;
    });

    final List<String> urls;
    final AtomicInteger current = new AtomicInteger();
    final HttpClient http;
    final long timeout;
    private final Callable<String> token;

    Transport(List<String> urls, SSLContext tls, Callable<String> token, long timeout) {
        this.urls = new ArrayList<>(urls);
        // The clients of a replica that dies spread over the others.
        Collections.shuffle(this.urls.subList(1, urls.size()));
        this.token = token;
        this.timeout = timeout;
        // HTTP/1.1 makes an attempt that times out take its dead connection with it.
        this.http = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).proxy(HttpClient.Builder.NO_PROXY)
                .connectTimeout(Duration.ofNanos(ATTEMPT_TIMEOUT)).sslContext(tls).executor(THREADS).build();
    }

    /** Returns a POST, or a GET if the body is null. */
    HttpRequest request(String url, Object body, long timeout) {
        var request = HttpRequest.newBuilder(URI.create(url)).header("Tenure-Timeout", Json.seconds(timeout));
        if (body != null) {
            request.header("Content-Type", "application/json");
            request.POST(HttpRequest.BodyPublishers.ofString(Json.write(body)));
        }
        try {
            return (token == null ? request : request.header("Authorization", "Bearer " + token.call())).build();
        } catch (IllegalArgumentException quotesTheToken) {
            throw TenureException.misuse("the bearer token must be one line of ASCII");
        } catch (Exception error) {
            throw new TenureException(Kind.NOT_APPLIED, "the bearer token cannot be read: " + error, error);
        }
    }

    Json unary(String path, Object body) throws InterruptedException {
        return new Call(this, () -> path, body).only();
    }
}
