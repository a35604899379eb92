package dev.tenure;

import java.io.IOException;
import java.io.RandomAccessFile;
import java.math.BigDecimal;
import java.nio.charset.StandardCharsets;

/** The clock that leases are measured with. All times of type long in this package are its nanoseconds. */
final class Clock {
    static final long MILLISECOND = 1_000_000;
    static final long SECOND = 1000 * MILLISECOND;

    /** The uptime of Linux, or null. The file stays open, so that a lack of descriptors cannot stop the clock. */
    private static final RandomAccessFile UPTIME = openUptime();
    private static final long ORIGIN = System.nanoTime();
    private static long lead;

    private Clock() {}

    /**
     * Returns the time. The monotonic clock stands still while the machine is suspended, so the largest lead of a
     * coarse clock that goes on is added. That one is read first, so that a pause here is not counted twice.
     */
    static synchronized long now() {
        long coarse = UPTIME == null ? System.currentTimeMillis() * MILLISECOND : uptime();
        long monotonic = System.nanoTime() - ORIGIN;
        lead = Math.max(lead, coarse - monotonic);
        return monotonic + lead;
    }

    private static long uptime() {
        try {
            var bytes = new byte[64];
            UPTIME.seek(0);
            var line = new String(bytes, 0, UPTIME.read(bytes), StandardCharsets.US_ASCII);
            return new BigDecimal(line.split(" ")[0]).movePointRight(9).longValue();
        } catch (IOException | RuntimeException unreadable) {
            // The monotonic clock goes on alone until the next reading succeeds.
            return 0;
        }
    }

    private static RandomAccessFile openUptime() {
        try {
            return new RandomAccessFile("/proc/uptime", "r");
        } catch (IOException missing) {
            return null;
        }
    }
}
