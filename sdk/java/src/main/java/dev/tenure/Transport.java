package dev.tenure;

import dev.tenure.TenureException.Kind;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.Executor;
import java.util.concurrent.Executors;
import java.util.function.Predicate;

/** The replicas of a client. Calls go to one of them until that fails, and then to the next. */
final class Transport {
    /** The time that one replica has for its first message. */
    static final long ATTEMPT_TIMEOUT = 3 * Clock.SECOND;
    /** The threads of all clients. The common pool is not used, because the work of the program could fill it. */
    static final Executor THREADS = Executors.newCachedThreadPool(Transport::daemon);

    final long timeout;
    /** The files for TLS, or null if no URL uses it. */
    final TlsFiles files;
    final Warnings warnings = new Warnings();
    /** A flag that is set once a replica has answered, which proves the settings right. */
    volatile boolean served;
    private final Callable<String> token;
    /** The discovery, or null if it is switched off. */
    private final Discovery discovery;
    /** The endpoints, which begin with the one in use. One that fails goes to the end. */
    private final List<Endpoint> endpoints = new ArrayList<>();
    /** The time of the next search for a nearer replica. It is NEVER from a search until a failure. */
    private long searchDue = Clock.now() + Nearest.FIRST_DELAY;
    private boolean used;
    private boolean closed;

    Transport(List<Url> urls, TlsFiles files, Callable<String> token, long timeout, boolean discovers) {
        urls.forEach(url -> endpoints.add(new Endpoint(this, url)));
        // The clients of a replica that dies spread over the others.
        Collections.shuffle(endpoints.subList(1, urls.size()));
        this.files = files;
        this.token = token;
        this.timeout = timeout;
        discovery = discovers ? new Discovery(this, List.copyOf(endpoints)) : null;
    }

    static Thread daemon(Runnable task) {
        var thread = new Thread(task, "tenure");
        thread.setDaemon(true);
        return thread;
    }

    synchronized List<Endpoint> endpoints() {
        return List.copyOf(endpoints);
    }

    /** Returns the endpoint for the next attempt. */
    synchronized Endpoint current() {
        if (!used) {
            // The first lookups of all names begin together, so that their times do not add up.
            endpoints.forEach(endpoint -> endpoint.addresses.refresh());
            used = true;
        }
        return endpoints.get(0);
    }

    /** Prefers all other endpoints to this one. */
    synchronized void avoid(Endpoint endpoint) {
        searchDue = Clock.now() + Nearest.DELAY_AFTER_FAILURE;
        if (endpoints.remove(endpoint)) {
            endpoints.add(endpoint);
            if (discovery != null) {
                discovery.hurry();
            }
        }
    }

    synchronized void answered(Endpoint endpoint) {
        served = true;
        if (discovery != null && !closed) {
            discovery.answered(endpoint);
        }
        if (!closed && endpoints.size() > 1 && Clock.now() >= searchDue) {
            searchDue = Nearest.NEVER;
            THREADS.execute(() -> prefer(Nearest.among(endpoints())));
        }
    }

    private synchronized void prefer(Endpoint nearest) {
        if (searchDue == Nearest.NEVER && endpoints.remove(nearest)) {
            endpoints.add(0, nearest);
        }
    }

    /** Adds an endpoint, and tells whether it is still wanted. */
    synchronized boolean add(Endpoint endpoint) {
        return !closed && endpoints.add(endpoint);
    }

    synchronized void forget(Predicate<Endpoint> gone) {
        endpoints.stream().filter(gone).forEach(Endpoint::close);
        endpoints.removeIf(gone);
    }

    /** Closes the idle connections. Later calls, such as a repeated release, each have a connection of their own. */
    synchronized void close() {
        closed = true;
        endpoints.forEach(Endpoint::close);
    }

    /** Returns the bytes of a POST, or of a GET if the body is null. */
    byte[] request(Url url, String path, Object body, long timeout) {
        String content = body == null ? "" : Json.write(body);
        var request = new StringBuilder(body == null ? "GET " : "POST ").append(url.path()).append(path)
                .append(" HTTP/1.1\r\nHost: ").append(url.authority())
                .append("\r\nUser-Agent: tenure-java\r\nTenure-Timeout: ").append(Json.seconds(timeout));
        if (token != null) {
            request.append("\r\nAuthorization: Bearer ").append(bearerToken());
        } else if (url.basic() != null && (files == null || !files.hasCertificate())) {
            request.append("\r\nAuthorization: ").append(url.basic());
        }
        if (body != null) {
            request.append("\r\nContent-Type: application/json\r\nContent-Length: ")
                    .append(content.getBytes(StandardCharsets.UTF_8).length);
        }
        return request.append("\r\n\r\n").append(content).toString().getBytes(StandardCharsets.UTF_8);
    }

    private String bearerToken() {
        String text;
        try {
            text = TextFile.trim(token.call());
        } catch (Exception error) {
            throw new TenureException(Kind.NOT_APPLIED, error.getMessage(), error);
        }
        for (int at = 0; at < text.length(); at++) {
            if (text.charAt(at) < ' ' || text.charAt(at) > '~') {
                throw TenureException.misuse(("the bearer token must be one line of ASCII, but character %d is U+%04X: "
                        + "check bearerToken or tokenFile").formatted(at + 1, text.codePointAt(at)));
            }
        }
        return text;
    }

    Json unary(String path, Object body) throws InterruptedException {
        return new Call(this, () -> path, body).only();
    }
}
