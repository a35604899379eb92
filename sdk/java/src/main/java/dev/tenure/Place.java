package dev.tenure;

import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.stream.Stream;

/** The request with which a worker stays in its group. One thread follows it, and any thread may stop that. */
final class Place {
    /** The grant of a shard that is not claimed yet. */
    record Offer(int number, long token) {}

    /** The time within which a request that has ended is sent again. */
    private static final long REJOIN_DELAY = 250 * Clock.MILLISECOND;

    /** A future that completes when the cluster has confirmed the place for the first time. */
    final CompletableFuture<Void> joined = new CompletableFuture<>();
    private final Acquire request;
    private final String id = UUID.randomUUID().toString();
    private final Map<String, Object> body;
    /** The newest token that was offered for each number, because offers are repeated. */
    private final Map<Integer, Long> known = new HashMap<>();
    private final CredentialGrace credentials;
    private volatile Guard.Registration registration = Guard.Registration.NONE;
    private boolean mayExist;
    private Call call;
    private volatile boolean stopped;

    Place(Acquire request, int count) {
        this.request = request;
        credentials = new CredentialGrace(request.client().transport.warnings);
        if (request.reclaim()) {
            request.client().keeper.noteReclaim(request);
        }
        body = request.body(id);
        body.put("shards", count);
    }

    /** Tells the guard of the request, before it is followed. */
    void register() {
        registration = request.register(id);
    }

    /** Keeps the guard from ending the shards of this worker. */
    void unregister() {
        registration.drop();
    }

    /** Puts each new offer into the queue, and repeats the request until it is stopped or the place is gone. */
    void follow(BlockingQueue<Offer> offers) throws InterruptedException {
        while (!stopped) {
            try {
                followOnce(offers);
            } catch (OutOfMemoryError full) {
                // An offer that was dropped is not claimed, and so is made again with a new token.
                Waits.pause(Waits.AFTER_ERROR);
            }
            TimeUnit.NANOSECONDS.sleep((long) (REJOIN_DELAY * (1 + Math.random()) / 2));
        }
    }

    /** Follows one call to its end. */
    private void followOnce(BlockingQueue<Offer> offers) throws InterruptedException {
        try {
            checkEnd(listen(nextCall(), offers));
            known.clear();
        } catch (TenureException failure) {
            if (!joined.isDone() || !failure.isTemporary()) {
                throw failure;
            }
            request.client().transport.warnings.warn("a worker cannot reach its group; retrying", failure);
        }
    }

    synchronized void stop() {
        stopped = true;
        registration.dropAtExpiry();
        if (call != null) {
            call.close();
        }
    }

    /** Ends the place, and none of its shards. */
    void giveUp() throws InterruptedException {
        if (mayExist) {
            request.releaseId(id);
        }
        unregister();
    }

    private synchronized Call nextCall() {
        call = new Call(request.client().transport, () -> request.client().path(request.name()) + "/acquire", body);
        call.listener = credentials;
        call.maxSilence = Acquire.MAX_QUEUE_SILENCE;
        call.check = answer -> {
            if (Stream.of("queued", "denied", "ended", "offered").noneMatch(answer::has)) {
                throw TenureException.unknown("the response is neither a queue position nor an offer");
            }
        };
        if (stopped) {
            call.close();
        }
        return call;
    }

    /** Follows the request, and returns its last message. */
    private Json listen(Call stream, BlockingQueue<Offer> offers) throws InterruptedException {
        try (stream) {
            while (true) {
                Json answer = stream.next();
                mayExist = true;
                if (!answer.has("queued") && !answer.has("offered")) {
                    return answer;
                }
                credentials.accepted(answer);
                body.remove("reclaim");
                joined.complete(null);
                for (Json shard : answer.get("offered").list("shards")) {
                    var offer = new Offer((int) shard.number("number"), shard.number("token"));
                    if (offer.token > known.getOrDefault(offer.number, 0L)) {
                        known.put(offer.number, offer.token);
                        offers.put(offer);
                    }
                }
            }
        } finally {
            mayExist |= stream.inDoubt;
        }
    }

    /** Throws unless the request may be sent again after this last message. */
    private void checkEnd(Json last) {
        String reason = last.get("ended").text("reason");
        if (last.has("ended") && !List.of("DETACHED", "UNCLAIMED").contains(reason)) {
            String why = reason.equals("RECLAIMED")
                    ? "another process has joined with this holder name" : "the cluster removed it";
            throw TenureException.ended(reason,
                    Json.write(request.holder()) + " is no longer in the group " + request.name() + ": " + why);
        }
    }
}
