package dev.tenure;

import java.net.URLDecoder;
import java.net.URLEncoder;
import java.nio.ByteBuffer;
import java.nio.CharBuffer;
import java.nio.charset.CodingErrorAction;
import java.nio.charset.StandardCharsets;
import java.time.Instant;
import java.util.LinkedHashMap;
import java.util.Map;

/**
 * Collects the facts for the holder report of one hold, which tells the cluster with each release why the holder
 * stopped.
 * Noting a fact needs no memory, so it works on a full heap.
 */
final class Report {
    /** Why no renewal succeeded in time, for how long, and when the holder stopped. */
    record Missed(String cause, long duration, long stopped) {}

    static final long NEVER = Long.MAX_VALUE;
    static final String RECLAIMED = "RECLAIMED";
    /** The limit of the concurrent report-only releases of a client, because each takes a thread and a connection. */
    static final int MAX_OPEN = 32;
    /** The longest time that failed work waits for its report. */
    static final long MAX_WAIT = 500 * Clock.MILLISECOND;
    /** The pause between attempts to send a report without a release. */
    static final long RETRY_DELAY = 500 * Clock.MILLISECOND;
    private static final int MAX_MESSAGE_BYTES = 256;
    /** A holder that notices its loss later than this was paused. */
    private static final long MAX_LATENESS = Clock.SECOND;

    /** The time at which the first unconfirmed renewal was due. */
    volatile long due;
    /** The time at which that renewal began. */
    volatile long sent = NEVER;
    /** The time at which the hold was found to have passed its give-up time. */
    volatile long noticed = NEVER;
    /** The reason of the last error that a replica has returned since the last renewal, or null. */
    volatile String lastReason;
    /** False while the application has not received the grant. */
    volatile boolean isReceived = true;
    /** True if this client has sent a request that reclaims the hold. */
    volatile boolean isSelfReclaimed;
    /** True if the cluster has asked the holder to yield. Leaving a group does not count. */
    volatile boolean wasAsked;
    /** Why the term policy stopped the work, or null. */
    volatile TermPolicy.Reason stopReason;
    /** The type of the exception with which the work failed, or null. */
    volatile Class<?> failure;
    /** True if the lease is left to expire because of how its work ended, and the cluster is still to be told. */
    volatile boolean isDueWithoutRelease;
    volatile boolean isShuttingDown;
    volatile boolean hasFinished;
    private volatile String header;

    /** Applies the rule that all SDKs implement. sdk-tests/reports.json has its cases. */
    static Missed missedDeadline(long due, long sent, long giveUp, long now) {
        long window = Math.max(giveUp - due, 0);
        if (sent == NEVER) {
            return new Missed("PAUSED", Math.max(now - due, 0), due);
        } else if (sent - due > window / 2) {
            return new Missed("PAUSED", sent - due, due);
        } else if (now - giveUp > Math.min(MAX_LATENESS, window / 4)) {
            return new Missed("PAUSED", now - giveUp, giveUp);
        }
        return new Missed("NO_RESPONSE", Math.max(giveUp - sent, 0), giveUp);
    }

    /** Returns the value of the Tenure-Report header. The message may be null. */
    static String encode(String cause, String message) {
        if (message == null) {
            return "cause=" + cause;
        }
        // Only whole characters are encoded.
        var bytes = ByteBuffer.allocate(MAX_MESSAGE_BYTES);
        StandardCharsets.UTF_8.newEncoder().onMalformedInput(CodingErrorAction.REPLACE)
                .encode(CharBuffer.wrap(message), bytes, true);
        var cut = new String(bytes.array(), 0, bytes.position(), StandardCharsets.UTF_8);
        return "cause=" + cause + "&message=" + URLEncoder.encode(cut, StandardCharsets.UTF_8);
    }

    /** Returns the report in a header as a message of the API. */
    static Map<String, String> json(String header) {
        var fields = new LinkedHashMap<String, String>();
        for (String field : header.split("&")) {
            String[] parts = field.split("=", 2);
            String value = URLDecoder.decode(parts[1], StandardCharsets.UTF_8);
            switch (parts[0]) {
                case "duration_ms" -> fields.put("duration", Json.seconds(Long.parseLong(value) * Clock.MILLISECOND));
                case "stop_time_ms" -> fields.put("stopTime", Instant.ofEpochMilli(Long.parseLong(value)).toString());
                default -> fields.put(parts[0], value);
            }
        }
        return fields;
    }

    /** Returns the header of a hold that has ended, which is empty if there is no report. The first call decides it. */
    String header(Hold hold, HoldResult result, boolean isClientClosed) {
        if (header == null) {
            try {
                decide(!isReceived ? "" : hold.isLost() ? ofLoss(hold) : ofOwnEnd(result, isClientClosed));
            } catch (OutOfMemoryError full) {
                // The release matters more than its report.
                decide("");
            }
        }
        return header;
    }

    private synchronized void decide(String chosen) {
        if (header == null) {
            header = chosen;
        }
    }

    private String ofLoss(Hold hold) {
        String reason = hold.ended.join();
        if (reason.equals(Hold.PREEMPTED)) {
            return encode("YIELDED", null);
        } else if (reason.equals(RECLAIMED) && !isSelfReclaimed) {
            return encode("REPLACED", null);
        } else if (!reason.equals(Hold.NOT_RENEWED) || noticed == NEVER) {
            return "";
        }
        Missed missed = missedDeadline(due, sent, hold.deadline() - hold.terms.stopBefore(), noticed);
        long stopTime = System.currentTimeMillis() - (Clock.now() - missed.stopped) / Clock.MILLISECOND;
        return encode(missed.cause, missed.cause.equals("NO_RESPONSE") ? lastReason : null)
                + "&duration_ms=" + missed.duration / Clock.MILLISECOND + "&stop_time_ms=" + stopTime;
    }

    private String ofOwnEnd(HoldResult result, boolean isClientClosed) {
        if (stopReason == TermPolicy.Reason.SHUTDOWN || stopReason == TermPolicy.Reason.UNHEALTHY) {
            return encode(stopReason.name(), null);
        } else if (failure != null || result != null && result.failed()) {
            // The application's own message may contain secrets.
            return encode("FAILED", failure == null ? "error" : failure.getName());
        } else if (isShuttingDown || isClientClosed) {
            return encode("SHUTDOWN", null);
        }
        return encode(wasAsked ? "YIELDED" : hasFinished ? "FINISHED" : "RELEASED", null);
    }
}
