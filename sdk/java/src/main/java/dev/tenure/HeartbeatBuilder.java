package dev.tenure;

import static dev.tenure.Arguments.required;

import java.io.IOException;
import java.net.InetAddress;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Locale;
import java.util.Map;

/** The settings of a {@link Heartbeat}, made by {@link Client#heartbeat}. The defaults are those of the kubelet. */
public final class HeartbeatBuilder {
    /** The share of the interval by which heartbeats vary. */
    private static final double JITTER = 0.04;
    private static final int MAX_HOST_NAME_LENGTH = 200;

    private final LeaseBuilder lease;
    private String namespace = NodesBuilder.DEFAULT_NAMESPACE;
    private Duration retention;
    private Duration renewEvery;

    HeartbeatBuilder(Client client, String node) {
        String name = required("node", node).isEmpty() ? hostName().toLowerCase(Locale.ROOT) : node;
        lease = client.lease(name).holder(name).duration(Duration.ofSeconds(40));
    }

    /** Sets the namespace. The default is "nodes", whatever the client's namespace is. */
    public HeartbeatBuilder namespace(String namespace) {
        this.namespace = NodesBuilder.checkedNamespace(namespace);
        return this;
    }

    /** Sets the holder. The default is the node's name, so that a restarted process gets its lease back at once. */
    public HeartbeatBuilder holder(String holder) {
        lease.holder(required("holder", holder));
        return this;
    }

    /** Sets how long after its last heartbeat the node counts as alive. The default is 40 s. */
    public HeartbeatBuilder duration(Duration duration) {
        lease.duration(duration);
        return this;
    }

    /** Sets the data that others see, such as an address. It is at most 4 KiB. */
    public HeartbeatBuilder data(byte[] data) {
        lease.data(required("data", data));
        return this;
    }

    /** Sets the labels that the lease gets if the first heartbeat creates it. */
    public HeartbeatBuilder labels(Map<String, String> labels) {
        lease.labels(required("labels", labels));
        return this;
    }

    /** Sets how long the cluster lists the node after it is gone, if the lease is new. The default is 1 h. */
    public HeartbeatBuilder retention(Duration retention) {
        this.retention = Duration.ofNanos(Durations.nanos("retention", retention, 0));
        return this;
    }

    /**
     * Sets the time between heartbeats, which varies by 4 %. The default is a quarter of the duration, and more than a
     * third is reduced to that.
     */
    public HeartbeatBuilder renewEvery(Duration interval) {
        renewEvery = Duration.ofNanos(Durations.nanos("renewEvery", interval, Clock.MILLISECOND));
        return this;
    }

    /**
     * Sets whether the lease registers with the guard that TENURE_GUARD names, which ends it if this process dies. The
     * default is true. Set it to false if the lease protects something that outlives this process, such as an address.
     */
    public HeartbeatBuilder guarded(boolean guarded) {
        lease.guarded(guarded);
        return this;
    }

    /**
     * Starts the heartbeat on a daemon thread, and returns at once.
     *
     * @throws TenureException of the kind MISUSE for a wrong duration. {@link Heartbeat#status} reports other errors.
     */
    public Heartbeat start() {
        Acquire request = lease.prepare().as("heartbeat");
        long duration = request.duration().toNanos();
        long interval = renewEvery == null ? duration / 4 : Math.min(renewEvery.toNanos(), duration / 3);
        // A heartbeat protects no work, so it needs almost no time to stop.
        var terms = new Hold.Terms(Math.min(duration / 20, 250 * Clock.MILLISECOND), interval, JITTER);
        return Heartbeat.start(request.with(terms, true, request.onQueued(), namespace, retention));
    }

    private static String hostName() {
        String name;
        try {
            Path kernel = Path.of("/proc/sys/kernel/hostname");
            name = Files.exists(kernel) ? Files.readString(kernel) : InetAddress.getLocalHost().getHostName();
        } catch (IOException unknown) {
            throw TenureException.misuse("cannot read the name of this host (" + unknown + "): pass a node name");
        }
        name = name.replaceAll("[^!-~]", "");
        return name.isEmpty() ? "localhost" : name.substring(0, Math.min(name.length(), MAX_HOST_NAME_LENGTH));
    }
}
