package dev.tenure;

import dev.tenure.Place.Offer;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.OptionalInt;
import java.util.concurrent.ArrayBlockingQueue;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;

/**
 * The place of this process among the workers that divide the shards of a lease, made by
 * {@link LeaseBuilder#shardGroup}. The cluster decides who gets which shard. All shards of a client are renewed
 * together, whether or not the program has taken them. Threads may share a group.
 */
public final class ShardGroup implements AutoCloseable {
    /** Why a group has ended. The failure is null if the program has ended it. */
    private record End(boolean keepsShards, TenureException failure) {}

    private static final End LEFT = new End(false, null);
    private static final int MAX_SHARDS = 131_072;
    /** The bound of the offers that wait for the next claim. The cluster has at most 256 open for a worker. */
    private static final int MAX_OFFERS = 1024;
    /** The drain time that the cluster gives a worker. */
    private static final Duration DEFAULT_DRAIN = Duration.ofSeconds(30);
    /** The mark after the last offer. */
    private static final Offer NO_MORE = new Offer(-1, 0);

    private final Acquire request;
    private final Client client;
    private final Place place;
    private final ShardSet shards = new ShardSet();
    private final BlockingQueue<Offer> offers = new ArrayBlockingQueue<>(MAX_OFFERS);
    private final CompletableFuture<End> ended = new CompletableFuture<>();
    /** A future that completes when the place is given up, and the shards that were not taken are released. */
    private final CompletableFuture<Void> left = new CompletableFuture<>();

    private ShardGroup(Acquire request, int count) {
        this.request = request;
        client = request.client();
        place = new Place(request, count);
    }

    /** Returns a group once its place is confirmed. If that fails, the group is closed in the background. */
    static ShardGroup join(Acquire request, int count) throws InterruptedException {
        if (count < 1 || count > MAX_SHARDS) {
            throw TenureException.misuse("count is " + count + ", but must be from 1 to " + MAX_SHARDS + " shards");
        }
        var group = new ShardGroup(request, count);
        group.client.add(group);
        group.place.register();
        Transport.THREADS.execute(group::listen);
        Transport.THREADS.execute(group::work);
        try {
            Futures.await(CompletableFuture.anyOf(group.place.joined, group.ended));
            group.checkActive();
            return group;
        } catch (TenureException | InterruptedException failure) {
            Transport.THREADS.execute(group::close);
            throw failure;
        }
    }

    /**
     * Waits for the next shard that this worker is granted, and returns nothing once the worker has left. Stop the work
     * on a shard and release it when {@link Lease#yieldRequested} or {@link Lease#lost} tells so. A shard that moves on
     * before it is taken is never returned. While no replica answers, the worker goes on trying, and logs why.
     *
     * @throws TenureException if the group has failed, which has the effect of {@link #leave}. The reason RECLAIMED
     *     means that another process has joined with this holder name.
     */
    public Optional<Lease> next() throws InterruptedException {
        return Futures.withoutLimit(this::next);
    }

    /**
     * Does what {@link #next()} does, but waits at most for this time, which may be zero.
     *
     * @throws TimeoutException if no shard has come, which changes nothing
     */
    public Optional<Lease> next(Duration wait) throws InterruptedException, TimeoutException {
        Lease shard = shards.take(Math.max(TimeUnit.NANOSECONDS.convert(wait), 0));
        if (shard == null && ended.join().failure != null) {
            throw ended.join().failure;
        }
        return Optional.ofNullable(shard);
    }

    /**
     * Gives up the place, releases the shards that the program has not taken, and asks it to yield the others. Those
     * are renewed until they are released, also beyond their {@link Lease#yieldIn}. After an interrupt, all this goes
     * on in the background.
     *
     * @throws TenureException if no replica confirmed it, so that the place runs out by itself
     */
    public void leave() throws InterruptedException {
        stop(LEFT);
        Futures.await(left);
    }

    /**
     * Leaves the group, and releases all shards that are left. Stop the work on them first. It does so also on an
     * interrupted thread, and throws nothing. If a release fails, the remaining shards run out by themselves.
     */
    @Override
    public void close() {
        close(false);
    }

    /**
     * Leaves the group and stops renewing, but releases nothing. The shards are lost with the reason KEPT, and
     * releasing them has no effect any more. A worker that joins with the same holder name and
     * {@link LeaseBuilder#reclaim} before they run out gets them back.
     */
    public void closeKeepingShards() {
        close(true);
    }

    private void close(boolean keep) {
        if (keep) {
            place.unregister();
        }
        stop(new End(keep, null));
        finish(left);
        if (keep) {
            shards.unreleased().forEach(shard -> shard.hold.ended.complete(ShardSet.KEPT));
        } else {
            shards.unreleased().forEach(shard -> shard.hold.report.isShuttingDown = true);
            finish(ShardSet.releaseAll(shards.unreleased()));
        }
        client.forget(this);
    }

    private void finish(CompletableFuture<Void> step) {
        try {
            step.join();
        } catch (CompletionException failure) {
            client.transport.warnings.warn("cannot leave the group or release a shard; it will expire", failure);
        }
    }

    private void stop(End end) {
        ended.complete(end);
        shards.stop();
        place.stop();
    }

    private void checkActive() {
        if (ended.isDone()) {
            throw Objects.requireNonNullElseGet(
                    ended.join().failure, () -> TenureException.misuse("the client or the group is closed"));
        }
    }

    private void fail(Throwable cause) {
        stop(new End(false, cause instanceof TenureException failure ? failure
                : new TenureException(TenureException.Kind.OUTCOME_UNKNOWN, "the group has failed: " + cause, cause)));
    }

    private void listen() {
        try {
            place.follow(offers);
        } catch (RuntimeException | InterruptedException | Error failure) {
            fail(failure);
        }
        try {
            offers.put(NO_MORE);
        } catch (InterruptedException interrupted) {
            left.completeExceptionally(interrupted);
        }
    }

    private void work() {
        try {
            try {
                claimAll();
                // The place ends first, or the cluster would grant the released shards to it again.
                place.giveUp();
            } finally {
                drain();
            }
            left.complete(null);
        } catch (RuntimeException | InterruptedException | Error failure) {
            fail(failure);
            left.completeExceptionally(failure);
        }
    }

    private void drain() throws InterruptedException {
        if (!ended.getNow(LEFT).keepsShards) {
            long at = Clock.now() + Objects.requireNonNullElse(request.standing().drain(), DEFAULT_DRAIN).toNanos();
            shards.unreleased().forEach(shard -> shard.hold.askToYield(at));
            Futures.await(ShardSet.releaseAll(shards.takeAll()));
        }
    }

    /** The offers that arrive during one claim share the next, so that none waits for more than one. */
    private void claimAll() throws InterruptedException {
        var batch = new ArrayList<Offer>(MAX_OFFERS + 1);
        while (!batch.contains(NO_MORE)) {
            try {
                batch.clear();
                batch.add(offers.take());
                offers.drainTo(batch);
                List<Offer> open = batch.stream().filter(offer -> offer != NO_MORE).toList();
                if (!open.isEmpty()) {
                    claim(open);
                }
            } catch (OutOfMemoryError full) {
                // The shards of this batch expire, and are offered again.
                Waits.pause(Waits.AFTER_ERROR);
            }
        }
    }

    /**
     * Renews offers in one message. An offer that is not known to be renewed makes a hold that is over at once, so that
     * it is released like any other shard that the program has not taken.
     */
    private void claim(List<Offer> batch) throws InterruptedException {
        List<Long> tokens = batch.stream().map(Offer::token).toList();
        var claimed = new Renewal.News(Collections.nCopies(batch.size(), new Json(null)), Clock.now(), false, null);
        try {
            claimed = Renewal.claim(request, tokens, Clock.now() + client.transport.timeout, this::checkActive);
        } catch (TenureException failure) {
            // The request for the place decides when rejected credentials end the group.
            if (failure.isTemporary() || failure.isUnauthenticated()) {
                client.transport.warnings.warn("a worker cannot claim its shards, so they are granted again", failure);
            } else {
                fail(failure);
            }
        }
        for (int at = 0; at < batch.size(); at++) {
            Offer offer = batch.get(at);
            Json renewed = claimed.results().get(at).get("renewed");
            long duration = renewed.duration("duration").toNanos();
            var hold = new Hold(offer.token(), request.terms(), claimed.sent(), duration);
            hold.askToYield(renewed, claimed.sent());
            hold.report.isReceived = false;
            var shard = new Lease(request, OptionalInt.of(offer.number()), hold, shards);
            // A shard that was never claimed is not a loss.
            shard.isLossLogged = duration == 0;
            client.keeper.keep(hold, shard);
            try {
                shards.add(shard);
            } catch (OutOfMemoryError full) {
                shard.expire();
                throw full;
            }
        }
    }
}
