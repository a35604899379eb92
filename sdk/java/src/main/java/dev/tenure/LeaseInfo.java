package dev.tenure;

import java.time.Duration;
import java.util.Base64;
import java.util.Map;

/**
 * A lease as the cluster saw it. Only a {@link Lease} proves that this process holds one.
 *
 * @param state "FREE", "HELD" or "EXPIRED"
 * @param holder the holder, which is empty unless the lease is held
 * @param token the fencing token of the newest grant
 * @param expiresIn the rest of the present hold, which is zero in events
 * @param waiters the number of places in the queue
 * @param revision the last change other than a renewal
 */
public record LeaseInfo(
        String namespace, String name, String state, String holder, byte[] holderData, long token,
        Map<String, String> labels, Map<String, String> annotations, Duration duration, Duration expiresIn,
        int waiters, long revision) {

    static LeaseInfo of(Json lease) {
        return new LeaseInfo(
                lease.text("namespace"), lease.text("name"), lease.text("state"), lease.text("holder"),
                Base64.getDecoder().decode(lease.text("holderData")), lease.number("token"),
                lease.strings("labels"), lease.strings("annotations"), lease.duration("duration"),
                lease.duration("expiresIn"), (int) lease.number("waiters"), lease.number("revision"));
    }
}
