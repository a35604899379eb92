package dev.tenure;

import dev.tenure.Guard.Registration;
import java.time.Duration;
import java.time.Instant;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.Consumer;
import java.util.function.IntConsumer;
import java.util.stream.Stream;

/**
 * The way to a lease: the queue, the claim of the grant, and the release of whatever no {@link Lease} takes over. The
 * due time is null unless the request is for a run. The guard kind is null if the request must not register.
 */
record Acquire(
        Client client, String name, String holder, Duration duration, Hold.Terms terms, byte[] data,
        Map<String, String> labels, boolean reclaim, Standing standing, IntConsumer onQueued, Instant dueTime,
        boolean claimFirst, boolean releaseOnError, String namespace, Duration retention, String guardKind) {

    /** The longest wait of one request. Longer waits are made of several. */
    private static final long MAX_WAIT = 24 * 3600 * Clock.SECOND;
    /** More than two of the intervals at which a replica repeats the position. */
    static final long MAX_QUEUE_SILENCE = 4500 * Clock.MILLISECOND;
    /** The name under which this process numbers its requests. */
    private static final String CLIENT = UUID.randomUUID().toString().replace("-", "");
    private static final AtomicLong REQUESTS = new AtomicLong();

    /** Returns a request id whose hold takes no room in the cluster once it has ended. */
    static String numberedId() {
        return "tenure.dev/" + CLIENT + "/" + REQUESTS.incrementAndGet() + "/" + UUID.randomUUID();
    }

    /** Returns the same request with other settings. The retention may be null. */
    Acquire with(Hold.Terms terms, boolean reclaim, IntConsumer onQueued, String namespace, Duration retention) {
        return new Acquire(client, name, holder, duration, terms, data, labels, reclaim, standing, onQueued, dueTime,
                claimFirst, releaseOnError, namespace, retention, guardKind);
    }

    /** Returns the same request, which registers with the guard as this kind. It never registers if either is null. */
    Acquire as(String kind) {
        return new Acquire(client, name, holder, duration, terms, data, labels, reclaim, standing, onQueued, dueTime,
                claimFirst, releaseOnError, namespace, retention, guardKind == null ? null : kind);
    }

    /** Returns the guard with which the request registers, or null. */
    Guard guard() {
        // After a reclaim, the earlier holder may still be working, so only the expiry may let a third one start.
        return guardKind == null || (reclaim && !guardKind.equals("heartbeat")) ? null : client.guard;
    }

    /** Tells the guard of a request id that is about to be sent. */
    Registration register(String id) {
        return guard() == null ? Registration.NONE : guard().add(id, this);
    }

    String path() {
        return Client.path(namespace, name);
    }

    /** Returns the lease, or nothing after the wait. */
    Optional<Lease> run(long wait) throws InterruptedException {
        return run(wait, new CompletableFuture<>(), release -> {});
    }

    /**
     * Returns the lease, or nothing after the wait. Each turn of the loop follows one request id to its end.
     *
     * @param abandoned a future that ends the call as the closing of the client does
     * @param onRelease the receiver of the releases of the places and grants that are given up
     */
    Optional<Lease> run(long wait, CompletableFuture<Void> abandoned, Consumer<CompletableFuture<Void>> onRelease)
            throws InterruptedException {
        return run(wait, abandoned, onRelease, new CredentialGrace(client.transport.warnings));
    }

    Optional<Lease> run(
            long wait, CompletableFuture<Void> abandoned, Consumer<CompletableFuture<Void>> onRelease,
            WaitListener listener) throws InterruptedException {
        if (reclaim) {
            client.keeper.noteReclaim(this);
        }
        long begun = Clock.now();
        for (boolean first = true; ; first = false) {
            // Further ids are free-form, so that later requests of this process cannot overtake them.
            String id = first ? numberedId() : UUID.randomUUID().toString();
            long sent = Clock.now();
            Call call = prepare(id, Math.min(wait - (sent - begun), MAX_WAIT));
            call.listener = listener;
            boolean mustGiveUp = false;
            Registration registration = Registration.NONE;
            client.beginAcquire(call);
            abandoned.thenRun(call::close);
            try (call) {
                registration = register(id);
                listener.registered(registration != Registration.NONE);
                Json answer = call.next();
                mustGiveUp = true;
                answer = decision(call, answer);
                if (answer.has("granted")) {
                    listener.accepted(answer);
                    Optional<Lease> lease = accept(call, answer.get("granted"), sent, registration);
                    if (lease.isPresent()) {
                        mustGiveUp = call.inDoubt = false;
                        // The hold has taken it over.
                        registration = Registration.NONE;
                        return lease;
                    }
                }
                // A grant whose claim is answered with PREEMPTED lasts until it is released.
                mustGiveUp = answer.has("granted");
                if (answer.get("ended").text("reason").equals("ALREADY_DONE")) {
                    throw new Once.AlreadyDone();
                } else if (answer.has("denied") && Clock.now() - begun >= wait) {
                    return Optional.empty();
                } else if (Clock.now() - begun - client.transport.timeout >= wait) {
                    throw new TenureException(TenureException.Kind.NOT_APPLIED,
                            "each grant of " + name + " had ended before it arrived: use a longer duration", null);
                }
            } catch (TenureException failure) {
                if (failure.rejection == null) {
                    throw failure;
                }
                // A rejection after an attempt in doubt is the whole truth only if the release bars the request.
                boolean isBarred = bar(id);
                mustGiveUp = call.inDoubt = false;
                throw isBarred ? failure.rejection : failure;
            } finally {
                // Even after a denial, an attempt that was cut off may still arrive and be granted.
                if (mustGiveUp || call.inDoubt) {
                    startGivingUp(call, id, registration, onRelease);
                } else {
                    registration.drop();
                    client.end(call);
                }
            }
        }
    }

    /** Returns the fields of a request, apart from its wait. */
    Map<String, Object> body(String id) {
        var body = new HashMap<String, Object>(
                Map.of("holder", holder, "requestId", id, "duration", duration, "holderData", data, "labels", labels));
        body.put("reclaim", reclaim);
        body.putAll(standing.fields());
        if (retention != null) {
            body.put("retention", retention);
        }
        if (dueTime != null) {
            body.put("dueTime", dueTime.toString());
        }
        return body;
    }

    private Call prepare(String id, long wait) {
        long until = Clock.now() + wait;
        Map<String, Object> body = body(id);
        var call = new Call(client.transport, () -> {
            if (wait > 0) {
                body.put("waitFor", Duration.ofNanos(Math.max(until - Clock.now(), Clock.MILLISECOND)));
            }
            return path() + "/acquire";
        }, body);
        call.maxSilence = wait > 0 ? MAX_QUEUE_SILENCE : 0;
        call.retryUntil = until;
        call.endsBy = Math.max(until, Clock.now()) + call.timeout;
        call.check = answer -> {
            if (Stream.of("granted", "queued", "denied", "ended").noneMatch(answer::has)) {
                throw TenureException.unknown("the response is neither a grant nor a denial");
            }
        };
        return call;
    }

    private Json decision(Call call, Json answer) throws InterruptedException {
        for (int told = 0; answer.has("queued"); answer = call.next()) {
            call.listener.accepted(answer);
            // Only a quorum can end a wait. The other half of the timeout is for the next heartbeat.
            if (Clock.now() > call.endsBy - call.timeout / 2) {
                call.inDoubt = true;
                return new Json(Map.of("denied", Map.of()));
            }
            int position = (int) answer.get("queued").number("position");
            if (told == 0 && standing.limit() == null && client.keeper.isHeldByThisThread(name)) {
                client.transport.warnings.warn("entered twice", "this thread waits for the lease " + Json.write(name)
                        + ", which it has acquired itself: leases are not re-entrant, so pass the Lease on");
            }
            if (position != told) {
                onQueued.accept(position);
            }
            told = position;
        }
        return answer;
    }

    /** Returns the lease of a grant, which is then being renewed, or nothing if the grant is over. */
    private Optional<Lease> accept(Call call, Json granted, long sent, Registration registration)
            throws InterruptedException {
        LeaseInfo info = LeaseInfo.of(granted.get("lease"));
        Hold hold = claim(call, granted, sent);
        if (hold == null) {
            return Optional.empty();
        }
        hold.askToYield(granted.get("lease"), call.attemptSent);
        if (registration != Registration.NONE) {
            hold.registration = registration;
            hold.ended.thenRun(registration::dropAtExpiry);
        }
        var lease = new Lease(this, info.number(), hold, null);
        lease.followsFailure = info.results().map(results -> results.failures() > 0).orElse(false);
        // Once the lease is renewed, no allocation may fail before the caller has it.
        Optional<Lease> accepted = Optional.of(lease);
        client.keeper.keep(hold, lease);
        return accepted;
    }

    /** Renews a grant if the cluster demands it, or if little of it is left. Returns null if the grant is over. */
    private Hold claim(Call call, Json granted, long sent) throws InterruptedException {
        long token = granted.get("lease").number("token");
        long lasts = duration.toNanos();
        long validFor = granted.duration("validFor").toNanos();
        if (!claimFirst && terms.mayActBeforeClaim(lasts, validFor, Clock.now() - call.attemptSent)) {
            var hold = new Hold(token, terms, call.attemptSent, validFor);
            hold.due = Clock.now() + terms.claimDelay();
            hold.report.due = hold.due;
            return hold;
        }
        var renewed = new Json(null);
        long deadline = Clock.now() + client.transport.timeout;
        for (boolean due = granted.has("mustRenew"); due || Clock.now() - sent > lasts / 2; due = false) {
            Renewal.News claimed;
            try {
                claimed = Renewal.claim(this, List.of(token), deadline, call::checkOpen);
            } catch (TenureException failure) {
                // The grant has taken effect, so no failure of its claim means that nothing was changed.
                throw failure.afterDoubt();
            }
            Json result = claimed.results().get(0);
            sent = claimed.sent();
            if (result.has("lost")) {
                return null;
            }
            renewed = result.get("renewed");
            lasts = renewed.duration("duration").toNanos();
        }
        var hold = new Hold(token, terms, sent, lasts);
        hold.askToYield(renewed, sent);
        return hold;
    }

    /** Prepares a call with a result, which may be null. */
    Call report(String route, Map<String, Object> body, HoldResult outcome) {
        if (outcome != null) {
            body.put("result", outcome.fields());
        }
        return new Call(client.transport, () -> path() + route, body);
    }

    /** Ends the place or the grant of a request. */
    Json releaseId(String id) throws InterruptedException {
        String path = path() + "/release";
        var release = new Call(client.transport, () -> path, Map.of("holder", holder, "requestId", id));
        release.isRelease = true;
        return release.only();
    }

    /** Releases a request, and tells whether it is known that it never took effect and never will. */
    private boolean bar(String id) throws InterruptedException {
        try {
            return releaseId(id).text("outcome").equals("BARRED");
        } catch (TenureException unconfirmed) {
            return false;
        }
    }

    private void startGivingUp(
            Call call, String id, Registration registration, Consumer<CompletableFuture<Void>> onRelease) {
        registration.dropAtExpiry();
        try {
            onRelease.accept(CompletableFuture.runAsync(() -> giveUp(call, id, registration), Threads::startOrRun));
        } catch (OutOfMemoryError full) {
            // Closing the client must not wait for a release that was never sent.
            client.end(call);
            throw full;
        }
    }

    private void giveUp(Call call, String id, Registration registration) {
        try {
            releaseId(id);
            registration.drop();
        } catch (TenureException | InterruptedException failure) {
            // The place or the grant runs out by itself.
        } finally {
            client.end(call);
        }
    }
}
