package dev.tenure;

import dev.tenure.TenureException.Kind;
import java.nio.charset.StandardCharsets;
import java.util.Comparator;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.Executor;
import java.util.concurrent.Executors;
import java.util.concurrent.Semaphore;

/** The replicas of a client. Calls go to one of them until that fails, and then to the next. */
final class Transport {
    /** The time that one replica has for its first message. */
    static final long ATTEMPT_TIMEOUT = 3 * Clock.SECOND;
    /** The threads of all clients. The common pool is not used, because the work of the program could fill it. */
    static final Executor THREADS = Executors.newCachedThreadPool(Transport::daemon);
    /** A replica sheds the streams of an SDK only if it names its version. */
    static final String USER_AGENT = "tenure-java/0.2.0";

    final long timeout;
    /** The files for TLS, or null if no URL uses it. */
    final TlsFiles files;
    final Warnings warnings;
    final LossLog losses = new LossLog();
    final Pace.Latency latency = new Pace.Latency();
    final Order order;
    final Pool pool;
    final Standby standby;
    /** The limit on concurrent release hedges, each of which takes a connection and a thread. */
    final Semaphore releaseHedges = new Semaphore(32);
    /** A flag that is set once a replica has answered, which proves the settings right. */
    volatile boolean served;
    volatile RenewalPolicy.Load load = RenewalPolicy.Load.INITIAL;
    private final Callable<String> token;
    /** The discovery, or null if it is switched off. */
    private final Discovery discovery;
    /** The last good token, so that a renewal needs no descriptor for its file. */
    private volatile String lastToken;
    private boolean used;
    private boolean closed;

    Transport(
            List<Url> urls, TlsFiles files, Callable<String> token, long timeout, boolean discovers,
            boolean keepsStandby, Warnings warnings) {
        this.warnings = warnings;
        order = new Order(urls.stream().map(url -> new Endpoint(this, url)).toList());
        pool = new Pool(order);
        standby = new Standby(this, keepsStandby);
        this.files = files;
        this.token = token;
        this.timeout = timeout;
        discovery = discovers ? new Discovery(this, order.list()) : null;
    }

    static Thread daemon(Runnable task) {
        var thread = new Thread(task, "tenure");
        thread.setDaemon(true);
        return thread;
    }

    List<Endpoint> endpoints() {
        return order.list();
    }

    /** Returns the endpoints. If asked, that of the connection which is reserved for renewals comes first. */
    List<Endpoint> endpoints(boolean beginsWithReserved) {
        Endpoint reserved = beginsWithReserved ? pool.reserved() : null;
        return endpoints().stream().sorted(Comparator.comparing(each -> each != reserved)).toList();
    }

    /** Returns an open connection if there is one, or else one that is still to be opened. */
    Connection connection(Endpoint endpoint, Call call, boolean mayTakeStandby) {
        Connection open = pool.take(endpoint, call.mayTakeReserved);
        open = open == null && mayTakeStandby ? standby.take(endpoint) : open;
        return open == null ? new Connection(endpoint) : open;
    }

    /** Returns the endpoint for the next attempt. */
    synchronized Endpoint current() {
        if (!used) {
            // The first lookups of all names begin together, so that their times do not add up.
            endpoints().forEach(endpoint -> endpoint.addresses.refresh());
            used = true;
        }
        return order.current();
    }

    /** Prefers all other endpoints to this one, and first one with a spare if no connection could be made. */
    void avoid(Endpoint endpoint, boolean hasConnected) {
        order.avoid(endpoint);
        Connection spare = hasConnected ? null : pool.findSpare(endpoints());
        if (spare != null) {
            order.moveTo(spare.endpoint);
        }
        pool.prune();
        if (discovery != null) {
            discovery.isUrgent = true;
        }
    }

    /** Goes on with an endpoint that has answered a renewal. */
    void follow(Endpoint endpoint) {
        order.follow(endpoint);
        pool.prune();
    }

    synchronized void answered(Endpoint endpoint, boolean isFirstMessage) {
        served = true;
        if (isFirstMessage) {
            pool.closeParked(Pool.Phase.OPENING);
        }
        if (closed) {
            return;
        }
        if (discovery != null) {
            discovery.answered(endpoint);
        }
        List<Endpoint> ranked = order.beginSearch();
        if (!ranked.isEmpty() && !Threads.tryStart(new Home(this, ranked)::search)) {
            order.postponeSearch();
        }
    }

    /** Closes the unused connections. Later calls, such as a repeated release, each have a connection of their own. */
    synchronized void close() {
        closed = true;
        standby.close();
        pool.close();
    }

    /** Returns the bytes of a POST, or of a GET if the body is null. */
    byte[] request(Url url, String path, Object body, long timeout, String report) {
        String content = body == null ? "" : Json.write(body);
        var request = new StringBuilder(body == null ? "GET " : "POST ").append(url.path()).append(path)
                .append(" HTTP/1.1\r\nHost: ").append(url.authority())
                .append("\r\nUser-Agent: ").append(USER_AGENT)
                .append("\r\nTenure-Timeout: ").append(Json.seconds(timeout));
        if (!report.isEmpty()) {
            request.append("\r\nTenure-Report: ").append(report);
        }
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
        String text = "";
        try {
            text = TextFile.trim(token.call());
        } catch (Exception error) {
            if (lastToken == null) {
                throw new TenureException(Kind.NOT_APPLIED, error.getMessage(), error);
            }
            warnings.warn("the last token stays in use", error);
        }
        if (text.isEmpty() && lastToken != null) {
            return lastToken;
        }
        for (int at = 0; at < text.length(); at++) {
            if (text.charAt(at) < ' ' || text.charAt(at) > '~') {
                throw TenureException.misuse(("the bearer token must be one line of ASCII, but character %d is U+%04X: "
                        + "check bearerToken or tokenFile").formatted(at + 1, text.codePointAt(at)));
            }
        }
        lastToken = text;
        return text;
    }

    /** Returns whether the next attempt asks a function for a new token, because of this failure. */
    boolean replacesToken(TenureException failure) {
        if (failure.isUnauthenticated() && token instanceof TokenSupplier supplier) {
            supplier.reject();
            return true;
        }
        return false;
    }

    Json unary(String path, Object body) throws InterruptedException {
        return new Call(this, () -> path, body).only();
    }
}
