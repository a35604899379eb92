package dev.tenure;

import java.time.Duration;
import java.time.Instant;
import java.util.HashMap;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.function.IntConsumer;

/**
 * The settings of a hold, made by {@link Client#lease}. If an acquire is interrupted or throws a
 * {@link TenureException}, its place or its grant is given up in the background.
 */
public final class LeaseBuilder {
    private final Client client;
    private final String name;
    private String holder = Objects.toString(System.getenv("HOSTNAME"), "java") + "-" + ProcessHandle.current().pid()
            + "-" + UUID.randomUUID().toString().substring(24);
    private Duration duration = Duration.ofSeconds(15);
    private Duration stopBefore;
    private boolean claimFirst = true;
    private boolean releaseOnError;
    private boolean guarded = true;
    private byte[] data = {};
    private Map<String, String> labels = Map.of();
    private boolean reclaim;
    private Long limit;
    private Long weight;
    private boolean shared;
    private long priority;
    private Duration preemptAfter;
    private Duration drain;
    private IntConsumer onQueued;
    private boolean atMostOnce;

    LeaseBuilder(Client client, String name) {
        this.client = client;
        this.name = name;
    }

    /** Sets the name that others see. The default is made of the variable HOSTNAME, the process id and a random id. */
    public LeaseBuilder holder(String holder) {
        this.holder = holder;
        return this;
    }

    /** Sets the time for which others wait when this process dies. The default is 15 s. */
    public LeaseBuilder duration(Duration duration) {
        this.duration = duration;
        return this;
    }

    /**
     * Sets the time that work has to stop: a hold that is not renewed counts as lost so long before its deadline. The
     * default and maximum is a third of the duration. A smaller value is padded by a tenth of the duration, for clock
     * slewing.
     */
    public LeaseBuilder stopBefore(Duration stopBefore) {
        this.stopBefore = stopBefore;
        return this;
    }

    /**
     * Sets whether a grant from the queue is renewed before it is returned, which is the default. If not, a hand-over
     * is one commit faster, but the lease runs out after 2 s if the program ends in its first 50 ms.
     */
    public LeaseBuilder claimFirst(boolean claimFirst) {
        this.claimFirst = claimFirst;
        return this;
    }

    /**
     * Sets whether the lease is released if the work of {@link #runOnce} throws. A successor can then start while other
     * threads of that work are in the middle of a step. By default, the lease is lost with the reason WORK_FAILED, and
     * is left to expire. Elections always do that, and reject true.
     */
    public LeaseBuilder releaseOnError(boolean releaseOnError) {
        this.releaseOnError = releaseOnError;
        return this;
    }

    /**
     * Sets whether the lease registers with the guard that TENURE_GUARD names, which ends it if this process dies. The
     * default is true. Set it to false if the lease protects something that outlives this process, such as an address.
     */
    public LeaseBuilder guarded(boolean guarded) {
        this.guarded = guarded;
        return this;
    }

    /** Sets the data to publish with the grant, at most 4 KiB. */
    public LeaseBuilder data(byte[] data) {
        this.data = data.clone();
        return this;
    }

    /** Sets the labels that the lease gets if the acquire creates it. */
    public LeaseBuilder labels(Map<String, String> labels) {
        this.labels = Map.copyOf(labels);
        return this;
    }

    /**
     * Takes the lease at once from a holder of the same name, such as this program before a restart. That holder goes
     * on until its next renewal, so only the fencing token protects a resource. Elections refuse it.
     */
    public LeaseBuilder reclaim(boolean reclaim) {
        this.reclaim = reclaim;
        return this;
    }

    /**
     * Makes the lease a semaphore: the weights of its holders add up to at most this number. If holders name different
     * limits, the smallest counts. It excludes {@link #shared} and {@link #reclaim}, and elections refuse it.
     */
    public LeaseBuilder limit(long limit) {
        this.limit = limit;
        return this;
    }

    /** Sets the part of the {@link #limit} that this holder takes. The default is 1. */
    public LeaseBuilder weight(long weight) {
        this.weight = weight;
        return this;
    }

    /**
     * Makes a reader: any number of them hold the lease together, but never beside a request with neither this nor a
     * {@link #limit}, which is the writer. It excludes {@link #reclaim}, and elections refuse it.
     */
    public LeaseBuilder shared(boolean shared) {
        this.shared = shared;
        return this;
    }

    /** Sets the rank in the queue, where the highest is first. The default is 0. */
    public LeaseBuilder priority(long priority) {
        this.priority = priority;
        return this;
    }

    /**
     * Sets the wait after which a holder is asked to yield, if it has a lower priority and has set a {@link #drain}
     * time. It is at most 24 h. The default is never.
     */
    public LeaseBuilder preemptAfter(Duration preemptAfter) {
        this.preemptAfter = preemptAfter;
        return this;
    }

    /**
     * Agrees to yield to a waiter of higher priority, and sets the time that this holder needs to step down. It is at
     * most 24 h. By default only {@link Client#requestYield(String)} asks this holder to yield.
     */
    public LeaseBuilder drain(Duration drain) {
        this.drain = drain;
        return this;
    }

    /** Sets the receiver of each new position in the queue, where 1 is next. It must not block. */
    public LeaseBuilder onQueued(IntConsumer onQueued) {
        this.onQueued = onQueued;
        return this;
    }

    /** Completes a run before the work, so that nobody repeats it after a crash. Only runs have this option. */
    public LeaseBuilder atMostOnce(boolean atMostOnce) {
        this.atMostOnce = atMostOnce;
        return this;
    }

    /** Waits in the queue until this process holds the lease. */
    public Lease acquire() throws InterruptedException {
        return prepare().run(Long.MAX_VALUE).orElseThrow();
    }

    /** Acquires the lease without waiting, or returns nothing if somebody else holds it. */
    public Optional<Lease> tryAcquire() throws InterruptedException {
        return tryAcquire(Duration.ZERO);
    }

    /** Waits in the queue for this time, and returns nothing after it. Replicas that fail can make it take longer. */
    public Optional<Lease> tryAcquire(Duration wait) throws InterruptedException {
        return prepare().run(Math.max(TimeUnit.NANOSECONDS.convert(wait), 0));
    }

    /** Prepares a candidate with these settings, and sends nothing. No two may have the same holder name. */
    public Election election() {
        if (reclaim) {
            throw TenureException.misuse("an election cannot reclaim, because two candidates would lead: leave it out");
        } else if (limit != null || weight != null || shared) {
            throw TenureException.misuse("an election has one leader: leave limit, weight and shared out");
        } else if (releaseOnError) {
            throw TenureException.misuse("an election always lets its lease expire on error: leave releaseOnError out");
        }
        var all = new HashMap<>(labels);
        all.putIfAbsent("tenure.dev/kind", "election");
        return new Election(prepare(all, null));
    }

    /**
     * Joins the workers that divide the shards 0 to count - 1 of the lease, and returns once the cluster has confirmed
     * the place. No two workers may have the same holder name. The {@link #drain} time is that to give up a shard that
     * moves, and 30 s by default. With {@link #reclaim}, the worker gets the shards that its holder name has from
     * before. It refuses the options of shared leases and of the queue.
     *
     * @param count the number of shards, at most 131,072
     * @throws TenureException with the reason SHARDS_MISMATCH if the lease is in use with another count, or with none
     */
    public ShardGroup shardGroup(int count) throws InterruptedException {
        if (limit != null || weight != null || shared) {
            throw TenureException.misuse("each shard has one holder: leave limit, weight and shared out");
        } else if (priority != 0 || preemptAfter != null || onQueued != null) {
            throw TenureException.misuse("workers have no rank: leave priority, preemptAfter and onQueued out");
        }
        // The shards of a worker that reclaims must outlast its restart.
        return ShardGroup.join(prepare().as(reclaim ? null : "worker"), count);
    }

    /**
     * Waits until this process holds the lease for the run with this due time. It returns nothing once somebody has
     * completed that run or a later one. Call {@link Lease#complete} after the work, and release the lease in any case.
     * Without the completion, a standby runs it again.
     *
     * <p>All machines must name the same due time, so take it from the schedule and not from the clock. A fraction of a
     * second is cut off. The cluster refuses a time that is more than 60 s ahead.
     */
    public Optional<Lease> once(Instant due) throws InterruptedException {
        return Futures.withoutLimit(wait -> once(due, wait));
    }

    /**
     * Does what {@link #once(Instant)} does, but stands by at most for this time, which may be zero.
     *
     * @throws TimeoutException if somebody else still holds the lease, and the run is not done
     */
    public Optional<Lease> once(Instant due, Duration wait) throws InterruptedException, TimeoutException {
        if (limit != null || weight != null || shared) {
            throw TenureException.misuse("a run has one holder: leave limit, weight and shared out");
        }
        return new Once(prepare(labels, Once.dueTime(due)), atMostOnce).begin(wait);
    }

    /**
     * Does the work on this thread unless the run is done, and tells whether it has done it. It waits as
     * {@link #once(Instant)} does. If the work returns, the run is completed. If it throws, the lease is left to expire,
     * and then a standby runs it again. A loss or a yield interrupts the work, and work that stops early must throw.
     *
     * @throws LeaseLostException if the hold has ended before the completion, or a yield has interrupted the work
     */
    public <E extends Exception> boolean runOnce(Instant due, Election.Work<E> work) throws E, InterruptedException {
        Objects.requireNonNull(work, "work");
        Optional<Lease> run = once(due);
        if (run.isPresent()) {
            Once.perform(run.get(), work, atMostOnce);
        }
        return run.isPresent();
    }

    Acquire prepare() {
        return prepare(labels, null);
    }

    private Acquire prepare(Map<String, String> labels, Instant dueTime) {
        if (atMostOnce && dueTime == null) {
            throw TenureException.misuse("atMostOnce is an option of a run: call once or runOnce, or leave it out");
        }
        long nanos = Durations.nanos("duration", duration, Clock.MILLISECOND) / Clock.MILLISECOND * Clock.MILLISECOND;
        if (stopBefore != null && Durations.nanos("stopBefore", stopBefore, 0) > nanos / 3) {
            throw TenureException.misuse("stopBefore is " + stopBefore + ", which is over a third of the duration");
        }
        var standing = new Standing(limit, weight, shared, priority, preemptAfter, drain);
        if (reclaim && standing.hasShare()) {
            throw TenureException.misuse("reclaim excludes limit and shared, as a name may hold several subleases");
        }
        var terms = Hold.Terms.of(nanos, stopBefore);
        String kind = dueTime == null ? "lease" : "run";
        return new Acquire(client, name, holder, Duration.ofNanos(nanos), terms, data, labels, reclaim, standing,
                onQueued == null ? position -> {} : onQueued, dueTime, claimFirst,
                releaseOnError, client.namespace, null, guarded ? kind : null);
    }
}
