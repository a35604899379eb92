package dev.tenure;

import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;

/**
 * The changes of leases in their order, without gaps or repeats. A watch resumes at another replica when one fails.
 * One thread reads it, and any thread may close it.
 */
public final class Watch implements AutoCloseable {
    /**
     * One change of one lease.
     *
     * @param type "CREATED", "ACQUIRED", "RELEASED", "EXPIRED", "UPDATED" or "DELETED"
     * @param lease the lease after the change, or before its deletion
     * @param reason the reason why the hold before the change ended, or ""
     * @param result how the work of that hold went
     */
    public record Event(
            String type, LeaseInfo lease, String previousHolder, String reason, long revision,
            Optional<HoldResult> result) {}

    /** The next changes, and the revision after which another watch would go on from here. */
    public record Update(List<Event> events, long revision) {}

    /** An update, and whether the watch has contact with a quorum. */
    public record State(Update update, boolean isCurrent) {}

    /** The time for the responses that have arrived while the program was busy, before contact counts as lost. */
    private static final long READ_GRACE = 100 * Clock.MILLISECOND;
    private static final long FOREVER = Long.MAX_VALUE / 4;
    /** The time after which a stream is dead. A replica sends a bookmark at least every 5 s. */
    private static final long MAX_SILENCE = 8 * Clock.SECOND;

    /** The events of the newest update, with the fields that {@link LeaseInfo} lacks. */
    volatile List<Json> lastEvents = List.of();
    /** Whether the newest update came from a replica without a quorum. */
    volatile boolean wasStale;
    /** The cluster that has sent the newest message, or "". */
    volatile String clusterId = "";
    private final List<Json> rawEvents = new ArrayList<>();
    private final Client client;
    private final Call call;
    private long seen;
    /** The contact, or null before the first call. */
    private Contact contact;
    /** The read that another thread has begun, or null. */
    private FutureTask<Update> reading;
    private State told;
    private long returnedAt;

    Watch(Client client, String path, long afterRevision, boolean sendInitial) {
        this.client = client;
        seen = afterRevision;
        call = new Call(client.transport, () -> {
            rawEvents.clear();
            return path + "&afterRevision=" + seen + "&sendInitial=" + (sendInitial && seen == 0);
        }, null);
        call.maxSilence = MAX_SILENCE;
        client.begin(call);
    }

    /**
     * Waits for the next update. It has no events if it only tells that the watch has begun or is alive.
     *
     * @throws TenureException of the kind NOT_APPLIED within 15 s after the watch loses contact with a quorum. The next
     *     call then goes on trying. The status OUT_OF_RANGE means that changes are forgotten, or that the watch has reached
     *     another cluster: begin a new watch.
     */
    public Update next() throws InterruptedException {
        if (contact == null) {
            // The first attempts have the whole timeout, and their error names the cause.
            Update first = read();
            follow(new Contact(Clock.now()));
            contact.heard(Clock.now(), wasStale, false);
            returnedAt = Clock.now();
            return first;
        }
        if (reading == null && told.isCurrent()) {
            // The watch could not reconnect while the program was busy.
            contact.extend(Clock.now() - returnedAt);
        }
        State state = readState();
        if (!state.isCurrent() && state.update().events().isEmpty()) {
            throw TenureException.lostContact();
        }
        return state.update();
    }

    /** Like {@link #next}, but outlasts any outage, and returns a state without events when contact is lost. */
    public State nextState() throws InterruptedException {
        if (contact == null) {
            follow(new Contact(Clock.now()));
        }
        call.timeout = FOREVER;
        return readState();
    }

    private State readState() throws InterruptedException {
        if (reading == null) {
            var task = new FutureTask<>(this::read);
            Transport.THREADS.execute(task);
            reading = task;
        }
        try {
            told = awaitState();
        } finally {
            returnedAt = Clock.now();
        }
        return told;
    }

    /** Makes the watch keep a contact up to date, and outlast any outage. */
    void track(Contact tracked) {
        follow(tracked);
        call.timeout = FOREVER;
    }

    private void follow(Contact tracked) {
        contact = tracked;
        told = new State(new Update(List.of(), seen), true);
        call.onFailure = () -> tracked.failed(Clock.now());
    }

    private State awaitState() throws InterruptedException {
        while (true) {
            // A failure during this wait cannot bring the loss forward to before its end.
            long wait = Math.max(Math.min(contact.left(Clock.now()), Contact.AFTER_FAILURE), READ_GRACE);
            try {
                Update update = told.isCurrent() ? reading.get(wait, TimeUnit.NANOSECONDS) : reading.get();
                reading = null;
                return new State(update, contact.left(Clock.now()) > 0);
            } catch (TimeoutException silent) {
                if (contact.left(Clock.now()) <= 0) {
                    return new State(new Update(List.of(), told.update().revision()), false);
                }
            } catch (ExecutionException failed) {
                reading = null;
                throw failed.getCause() instanceof RuntimeException cause ? cause : new IllegalStateException(failed);
            }
        }
    }

    /** Waits for the next update on this thread, and accepts one from a replica without a quorum. */
    Update read() throws InterruptedException {
        rawEvents.clear();
        while (true) {
            Json message = call.next();
            String reached = message.get("header").text("clusterId");
            if (seen > 0 && !clusterId.isEmpty() && !reached.equals(clusterId)) {
                throw TenureException.otherCluster(reached, clusterId);
            }
            clusterId = reached;
            rawEvents.addAll(message.list("events"));
            // The initial state has no bookmark until it is complete, and a watch cannot resume in the middle of it.
            if (message.has("bookmark")) {
                if (contact != null) {
                    long applied = message.get("header").number("revision");
                    boolean isBehind = message.number("bookmark") <= seen && seen < applied;
                    contact.heard(Clock.now(), message.text("stale").equals("true"), isBehind);
                }
                wasStale = message.text("stale").equals("true");
                lastEvents = List.copyOf(rawEvents);
                seen = Math.max(seen, message.number("bookmark"));
                return new Update(lastEvents.stream().map(event -> new Event(event.text("type"),
                        LeaseInfo.of(event.get("lease")), event.text("previousHolder"), event.text("reason"),
                        event.number("revision"), event.optional("result").map(HoldResult::of))).toList(), seen);
            }
        }
    }

    /** Ends the watch. A thread that waits in {@link #next} gets the kind MISUSE. */
    @Override
    public void close() {
        call.close();
        client.end(call);
    }
}
