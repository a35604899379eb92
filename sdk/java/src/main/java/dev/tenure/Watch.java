package dev.tenure;

import java.util.ArrayList;
import java.util.List;
import java.util.Optional;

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
            Optional<HoldResult> result) {
        /** Describes a change without a result. */
        public Event(String type, LeaseInfo lease, String previousHolder, String reason, long revision) {
            this(type, lease, previousHolder, reason, revision, Optional.empty());
        }
    }

    /** The next changes, and the revision after which another watch would go on from here. */
    public record Update(List<Event> events, long revision) {}

    /** More than two of the intervals at which a replica sends bookmarks. */
    private static final long MAX_SILENCE = 12 * Clock.SECOND;

    private final Client client;
    private final Call call;
    private final List<Event> events = new ArrayList<>();
    private long seen;

    Watch(Client client, String path, long afterRevision, boolean sendInitial) {
        this.client = client;
        seen = afterRevision;
        call = new Call(client.transport, () -> {
            events.clear();
            return path + "&afterRevision=" + seen + "&sendInitial=" + (sendInitial && seen == 0);
        }, null);
        call.maxSilence = MAX_SILENCE;
        client.begin(call);
    }

    /**
     * Waits for the next update. It has no events if it only tells that the watch has begun or is alive.
     *
     * @throws TenureException of the kind NOT_APPLIED if no replica served it within the timeout. The next call then
     *     goes on trying. The status OUT_OF_RANGE means that changes are forgotten: begin a new watch.
     */
    public Update next() throws InterruptedException {
        events.clear();
        while (true) {
            Json message = call.next();
            for (Json event : message.list("events")) {
                events.add(new Event(event.text("type"), LeaseInfo.of(event.get("lease")),
                        event.text("previousHolder"), event.text("reason"), event.number("revision"),
                        event.optional("result").map(HoldResult::of)));
            }
            // The initial state has no bookmark until it is complete, and a watch cannot resume in the middle of it.
            if (message.has("bookmark")) {
                seen = Math.max(seen, message.number("bookmark"));
                return new Update(List.copyOf(events), seen);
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
