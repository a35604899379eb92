package dev.tenure;

import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.TimeUnit;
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
    private byte[] data = {};
    private Map<String, String> labels = Map.of();
    private boolean reclaim;
    private IntConsumer onQueued = position -> {};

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
     * Sets the time that work has to stop: a hold that is not renewed counts as lost so long before its deadline. It is
     * at most a third of the duration. The default is a twentieth, and at most 250 ms. With 1 s or more, a grant from
     * the queue is always renewed before it is returned, so that it has its whole duration at once.
     */
    public LeaseBuilder stopBefore(Duration stopBefore) {
        this.stopBefore = stopBefore;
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

    /** Sets the receiver of each new position in the queue, where 1 is next. It must not block. */
    public LeaseBuilder onQueued(IntConsumer onQueued) {
        this.onQueued = onQueued;
        return this;
    }

    /** Waits in the queue until this process holds the lease. */
    public Lease acquire() throws InterruptedException {
        return prepare(labels).run(Long.MAX_VALUE).orElseThrow();
    }

    /** Acquires the lease without waiting, or returns nothing if somebody else holds it. */
    public Optional<Lease> tryAcquire() throws InterruptedException {
        return tryAcquire(Duration.ZERO);
    }

    /** Waits in the queue for this time, and returns nothing after it. Replicas that fail can make it take longer. */
    public Optional<Lease> tryAcquire(Duration wait) throws InterruptedException {
        return prepare(labels).run(Math.max(TimeUnit.NANOSECONDS.convert(wait), 0));
    }

    /** Prepares a candidate with these settings, and sends nothing. No two may have the same holder name. */
    public Election election() {
        if (reclaim) {
            throw TenureException.misuse("an election cannot reclaim, because two candidates would lead: leave it out");
        }
        var all = new HashMap<>(labels);
        all.putIfAbsent("tenure.dev/kind", "election");
        return new Election(prepare(all));
    }

    private Acquire prepare(Map<String, String> labels) {
        long nanos = Durations.nanos("duration", duration, Clock.MILLISECOND) / Clock.MILLISECOND * Clock.MILLISECOND;
        if (stopBefore != null && Durations.nanos("stopBefore", stopBefore, 0) > nanos / 3) {
            throw TenureException.misuse("stopBefore is " + stopBefore + ", which is over a third of the duration");
        }
        var terms = Hold.Terms.of(nanos, stopBefore);
        return new Acquire(client, name, holder, Duration.ofNanos(nanos), terms, data, labels, reclaim, onQueued);
    }
}
