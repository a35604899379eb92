package dev.tenure;

import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.Semaphore;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;

/**
 * A client for one namespace of a Tenure cluster. Threads may share it. Calls block, end when their thread is
 * interrupted, and throw a {@link TenureException} if they fail.
 */
public final class Client implements AutoCloseable {
    /** The leases of all pages, and the revision after which a watch misses nothing. */
    public record Listing(List<LeaseInfo> leases, long revision) {}

    private static final int MAX_LIST_RESTARTS = 3;
    /** The time for which a write is retried at most. The cluster remembers its request id for 5 minutes. */
    private static final long MAX_WRITE_TIME = 240 * Clock.SECOND;

    final Transport transport;
    final Keeper keeper;
    /** The thread that repeats the releases which no replica has confirmed, one at a time. */
    final Executor abandoned =
            new ThreadPoolExecutor(0, 1, 1, TimeUnit.SECONDS, new LinkedBlockingQueue<>(), Transport::daemon);
    final WorkRegistry works = new WorkRegistry();
    final String namespace;
    /** Null unless TENURE_GUARD is set. */
    final Guard guard;
    /** The path of the namespace. */
    private final String prefix;
    /** The acquires, watches and repeated releases that closing ends. */
    private final Set<Call> calls = new HashSet<>();
    /** The acquires that are neither decided nor given up, and the releases in the background. Closing waits. */
    private final Set<Call> acquires = new HashSet<>();
    /** The groups that are not closed. */
    private final Set<ShardGroup> groups = new HashSet<>();
    private final Semaphore openReports = new Semaphore(Report.MAX_OPEN);
    private volatile boolean closed;

    Client(Transport transport, String namespace, Guard guard) {
        this.transport = transport;
        this.guard = guard;
        this.namespace = namespace;
        keeper = new Keeper(transport);
        prefix = prefix(namespace);
    }

    /** Returns the settings of a new client, with the defaults of the environment. */
    public static ClientBuilder builder() {
        return new ClientBuilder();
    }

    /** Prepares an acquire, an election, a worker or a run, and sends nothing. */
    public LeaseBuilder lease(String name) {
        if (name.isEmpty()) {
            throw TenureException.misuse("the name of a lease must not be empty");
        }
        return new LeaseBuilder(this, name);
    }

    /**
     * Waits until this process holds all the leases, and returns them in the order of the requests, which may be those
     * of several clients. It acquires them in the order of their namespaces and names, so that its callers cannot
     * deadlock with each other. If one is lost or asked to yield before the last is granted, it releases all and begins
     * again. If the call is interrupted or fails, it gives up all grants and places, and waits up to 3 s for that.
     */
    public static List<Lease> acquireAll(List<LeaseBuilder> requests) throws InterruptedException {
        return AcquireAll.run(requests, Long.MAX_VALUE).orElseThrow();
    }

    /**
     * Does what {@link #acquireAll} does, but returns nothing and holds nothing after one wait for all leases together,
     * which may be zero. Replicas that fail can make it take longer.
     */
    public static Optional<List<Lease>> tryAcquireAll(List<LeaseBuilder> requests, Duration wait)
            throws InterruptedException {
        return AcquireAll.run(requests, Math.max(TimeUnit.NANOSECONDS.convert(wait), 0));
    }

    /** Prepares the heartbeat of a node, and sends nothing. An empty name means the name of this host. */
    public HeartbeatBuilder heartbeat(String node) {
        return new HeartbeatBuilder(this, node);
    }

    /** Prepares a list or a watch of the nodes that send heartbeats, and sends nothing. */
    public NodesBuilder nodes() {
        return new NodesBuilder(this);
    }

    /** Shows a lease, or returns nothing if there is none. */
    public Optional<LeaseInfo> get(String name) throws InterruptedException {
        try {
            return Optional.of(LeaseInfo.of(transport.unary(path(name), null).get("lease")));
        } catch (TenureException failure) {
            if (failure.reason().equals("LEASE_NOT_FOUND")) {
                return Optional.empty();
            }
            throw failure;
        }
    }

    /** Shows leases, ordered by namespace and name. The selection must not name one lease. */
    public Listing list(Selection selection) throws InterruptedException {
        return list(selection, 0);
    }

    Listing list(Selection selection, int pageSize) throws InterruptedException {
        String path = selection.path(prefix, "leases") + "&pageSize=" + pageSize + "&pageToken=";
        for (int restarts = 0; ; restarts++) {
            var leases = new ArrayList<LeaseInfo>();
            var page = new Json(null);
            try {
                do {
                    page = transport.unary(path + Selection.encode(page.text("nextPageToken")), null);
                    page.list("leases").forEach(lease -> leases.add(LeaseInfo.of(lease)));
                } while (page.has("nextPageToken"));
                return new Listing(List.copyOf(leases), page.get("header").number("revision"));
            } catch (TenureException failure) {
                // Only the replica that served the first page has the others.
                if (!failure.reason().equals("PAGE_TOKEN_EXPIRED") || restarts == MAX_LIST_RESTARTS) {
                    throw failure;
                }
            }
        }
    }

    /** Prepares a watch whose first update has all leases that exist, as events of the type CREATED. */
    public Watch watch(Selection selection) {
        return new Watch(this, selection.path(prefix, "watch"), 0, true);
    }

    /** Prepares a watch of the changes after a revision. 0 means the revision at the first {@link Watch#next}. */
    public Watch watch(Selection selection, long afterRevision) {
        return new Watch(this, selection.path(prefix, "watch"), afterRevision, false);
    }

    /**
     * Takes the lease away from the holder with this fencing token, and returns false if that hold had ended in another
     * way. The holder loses the lease at its next renewal. Nobody else gets it until that holder has released it or its
     * deadline has passed, and this call does not wait for that.
     */
    public boolean revoke(String name, long token) throws InterruptedException {
        if (token <= 0) {
            throw TenureException.misuse("token must be the fencing token to revoke: get shows it");
        }
        return write(path(name) + "/revoke", Map.of("token", token)).has("revokedToken");
    }

    /**
     * Does what {@link #revoke} does, but frees the lease at once. If the holder is alive after all, the lease has two
     * holders. The token may be 0 for any holder, which also frees a lease that was deleted or is quarantined.
     */
    public boolean revokeDeadHolder(String name, long token) throws InterruptedException {
        if (token < 0) {
            throw TenureException.misuse("token must be the fencing token to revoke, or 0 for any holder");
        }
        return write(path(name) + "/revoke", Map.of("token", token, "holderIsDead", true)).has("revokedToken");
    }

    /** Calls {@link #requestYield(String, YieldOptions)} with the default settings. */
    public boolean requestYield(String name) throws InterruptedException {
        return requestYield(name, new YieldOptions());
    }

    /**
     * Asks the holder of a lease, or of a sublease such as "gpus:3", to step down. It returns false if there is no such
     * hold, and does not wait for the next holder. The hold ends only by its release or at its deadline, so two never
     * hold the lease at once.
     */
    public boolean requestYield(String name, YieldOptions options) throws InterruptedException {
        var body = new HashMap<String, Object>(Map.of("token", options.token, "successor", options.successor));
        if (options.drain != null) {
            body.put("drain", options.drain);
        }
        return write(path(name) + "/yield", body).has("yieldingToken");
    }

    /** Sends a write with a new request id, so that a retry or a proxy's copy of it changes nothing. */
    private Json write(String path, Map<String, Object> fields) throws InterruptedException {
        var body = new HashMap<>(fields);
        body.put("requestId", UUID.randomUUID().toString());
        var call = new Call(transport, () -> path, body);
        call.timeout = Math.min(call.timeout, MAX_WRITE_TIME);
        return call.only();
    }

    /**
     * Ends all waits and watches, closes all groups, and releases all leases. If a release fails, the remaining leases
     * run out by themselves.
     *
     * <p>The work of an election or of {@code runOnce} is interrupted, and its lease is released after it has ended.
     * This waits for a third of the duration, at most 5 s, or for {@code stopBefore} if that is longer. After that, or
     * if the work itself calls this, the lease is left to expire. Stop the work under other leases first.
     */
    @Override
    public void close() {
        long begun = Clock.now();
        endCalls();
        works.cancelAll();
        // An acquire may have to finish a claim, a rejected request and a release.
        Waits.until(this::hasNoAcquires, begun + 3 * transport.timeout + Lease.RELEASE_GRACE);
        groups().forEach(ShardGroup::close);
        for (Lease lease : keeper.endAll()) {
            if (!lease.releaseQuietly(transport.timeout)) {
                break;
            }
        }
        // A job may have to be completed before its release.
        works.awaitAll(begun, 2 * transport.timeout);
        transport.close();
        transport.losses.flush();
    }

    private synchronized void endCalls() {
        closed = true;
        calls.forEach(Call::close);
    }

    private synchronized boolean hasNoAcquires() {
        return acquires.isEmpty();
    }

    boolean isClosed() {
        return closed;
    }

    private void checkOpen() {
        if (closed) {
            throw TenureException.misuse("the client is closed");
        }
    }

    private synchronized List<ShardGroup> groups() {
        return List.copyOf(groups);
    }

    synchronized void add(ShardGroup group) {
        checkOpen();
        groups.add(group);
    }

    synchronized void forget(ShardGroup group) {
        groups.remove(group);
    }

    synchronized void begin(Call call) {
        checkOpen();
        calls.add(call);
    }

    synchronized void beginAcquire(Call call) {
        begin(call);
        acquires.add(call);
    }

    /** Finishes a release on another thread. If that fails, the lease runs out by itself. */
    synchronized CompletableFuture<Void> finishInBackground(Call release) {
        acquires.add(release);
        return CompletableFuture.runAsync(() -> {
            try {
                release.only();
            } catch (TenureException | InterruptedException failure) {
                transport.warnings.warn("a lease could not be released, so it will expire", failure);
            } finally {
                end(release);
            }
        }, Transport.THREADS);
    }

    /** Makes one silent attempt to deliver a report, for which {@link #close} waits, unless the client is closed. */
    synchronized void tryInBackground(Call report) {
        if (!closed) {
            acquires.add(report);
            startReport(() -> attemptReport(report, transport.current())).thenRun(() -> end(report));
        }
    }

    /** Retries a report silently on another thread, until a replica has accepted or rejected it, or the timeout. */
    CompletableFuture<Void> keepTrying(Call report) {
        long deadline = Clock.now() + transport.timeout;
        return startReport(() -> {
            for (int failures = 0; !closed && Clock.now() < deadline; failures++) {
                List<Endpoint> endpoints = transport.endpoints();
                if (attemptReport(report, endpoints.get(failures % endpoints.size()))) {
                    return;
                }
                Waits.pause(Report.RETRY_DELAY);
            }
        });
    }

    /** Sends a report on another thread, unless too many are in progress. The future tells the end in either case. */
    private CompletableFuture<Void> startReport(Runnable send) {
        var ended = new CompletableFuture<Void>();
        Runnable task = () -> {
            try {
                send.run();
            } catch (OutOfMemoryError full) {
                // The cluster explains the end of the hold without the report.
            } finally {
                openReports.release();
                ended.complete(null);
            }
        };
        if (!openReports.tryAcquire()) {
            ended.complete(null);
        } else if (!Threads.tryStart(task)) {
            openReports.release();
            ended.complete(null);
        }
        return ended;
    }

    /** Makes one silent attempt, and returns false if another may succeed. */
    private boolean attemptReport(Call report, Endpoint endpoint) {
        try (var attempt = new Attempt(report, endpoint, Attempt.Role.PROBE)) {
            attempt.next(Math.min(Lease.RELEASE_GRACE, transport.timeout));
            return true;
        } catch (TenureException failure) {
            return !failure.isTemporary();
        } catch (InterruptedException stop) {
            return true;
        }
    }

    synchronized void end(Call call) {
        calls.remove(call);
        acquires.remove(call);
    }

    String path(String name) {
        return path(namespace, name);
    }

    static String path(String namespace, String name) {
        return prefix(namespace) + "/leases/" + Selection.encode(name);
    }

    static String prefix(String namespace) {
        return "/v1/namespaces/" + Selection.encode(namespace);
    }
}
