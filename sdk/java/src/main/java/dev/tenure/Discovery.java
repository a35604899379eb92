package dev.tenure;

import java.nio.charset.StandardCharsets;
import java.util.HashSet;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CompletableFuture;

/** Adds the replicas that the cluster advertises. Only answers set it off, so an idle client sends nothing. */
final class Discovery {
    private static final long INTERVAL = 30 * Clock.SECOND;
    /** The interval after a failure, because a replica that fails may be moving. */
    private static final long MIN_INTERVAL = Clock.SECOND;
    /** The list of the leases in which the replicas advertise their addresses. */
    private static final String IDENTITIES = "/v1/namespaces/tenure-system/leases"
            + "?labelSelector=tenure.dev%2Fidentity%3Dtenured&stale=true&pageSize=64";

    private final Transport transport;
    /** The endpoints of the settings, which always stay. */
    private final List<Endpoint> given;
    /** Set by a failure, which makes the next discovery come soon. */
    volatile boolean isUrgent;
    private boolean isRunning;
    private long last = Clock.now() - INTERVAL;

    Discovery(Transport transport, List<Endpoint> given) {
        this.transport = transport;
        this.given = given;
    }

    /** Asks a replica that works for the others, if that is due. */
    synchronized void answered(Endpoint source) {
        if (!isRunning && Clock.now() - last >= (isUrgent ? MIN_INTERVAL : INTERVAL)) {
            last = Clock.now();
            isUrgent = false;
            isRunning = Threads.tryStart(() -> {
                try {
                    discover(source);
                } finally {
                    synchronized (this) {
                        isRunning = false;
                    }
                }
            });
        }
    }

    private void discover(Endpoint source) {
        Json answer = identities(source);
        Set<Url> advertised = new HashSet<>();
        answer.list("leases").forEach(lease -> urlOf(lease, source.url.secure()).ifPresent(advertised::add));
        if (advertised.isEmpty()) {
            isUrgent = true;
            return;
        }
        transport.order.forget(each -> !advertised.contains(each.url) && each != source && !given.contains(each));
        transport.pool.prune();
        transport.endpoints().forEach(each -> advertised.remove(each.url));
        String cluster = answer.get("header").text("clusterId");
        advertised.stream().map(url -> CompletableFuture.runAsync(() -> probe(url, cluster), Threads::startOrRun))
                .toList().forEach(CompletableFuture::join);
    }

    private static Optional<Url> urlOf(Json lease, boolean secure) {
        try {
            LeaseInfo info = LeaseInfo.of(lease);
            String address = Json.parse(new String(info.holderData(), StandardCharsets.UTF_8)).text("kube");
            return Url.parse(address, secure)
                    .filter(url -> info.state().equals("HELD") && url.authority().equals(address));
        } catch (RuntimeException malformed) {
            return Optional.empty();
        }
    }

    /** Adds an address unless it leads nowhere or to another cluster, as it may behind NAT. */
    private void probe(Url url, String cluster) {
        var endpoint = new Endpoint(transport, url);
        Json answer = identities(endpoint);
        transport.pool.drop(endpoint);
        if (answer.has("header") && answer.get("header").text("clusterId").equals(cluster)) {
            transport.order.add(endpoint);
        }
    }

    /** Returns the leases of the replicas, or an empty value after a failure. */
    private Json identities(Endpoint endpoint) {
        var call = new Call(transport, () -> IDENTITIES, null);
        // A holder needs no second connection for this.
        call.mayTakeReserved = true;
        try (var attempt = new Attempt(call, endpoint, Attempt.Role.PROBE)) {
            return attempt.next(Transport.ATTEMPT_TIMEOUT);
        } catch (TenureException | InterruptedException failure) {
            return new Json(null);
        }
    }
}
