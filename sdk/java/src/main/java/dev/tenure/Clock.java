package dev.tenure;

import java.io.IOException;
import java.io.RandomAccessFile;
import java.util.function.LongSupplier;

/** The clock that leases are measured with. All times of type long in this package are its nanoseconds. */
final class Clock {
    static final long MILLISECOND = 1_000_000;
    static final long SECOND = 1000 * MILLISECOND;

    /** The uptime of Linux, or null. The file stays open, so that a lack of descriptors cannot stop the clock. */
    private static final RandomAccessFile UPTIME = openUptime();
    private static final byte[] UPTIME_LINE = new byte[64];
    private static final long ORIGIN = System.nanoTime();
    /** The longest tick of a wall clock, which Windows has, with some room. */
    static final long WALL_TICK = 20 * MILLISECOND;
    // Linux slews its uptime and its monotonic clock alike, so the uptime never falls behind.
    private static final Clock MACHINE = UPTIME == null
            ? new Clock(Clock::monotonic, () -> System.currentTimeMillis() * MILLISECOND, WALL_TICK)
            : new Clock(Clock::monotonic, Clock::uptime, Long.MAX_VALUE);

    private final LongSupplier awake;
    private final LongSupplier counting;
    private final long tolerance;
    /** The lead of the clock that counts suspend. */
    private long offset;
    /** The sum of all rises of the offset. */
    private long gained;

    /**
     * Combines a clock that stands still during suspend with a coarse one that counts it. The coarse one may seem to
     * fall behind by the tolerance without having done so.
     */
    Clock(LongSupplier awake, LongSupplier counting, long tolerance) {
        this.awake = awake;
        this.counting = counting;
        this.tolerance = tolerance;
        offset = counting.getAsLong() - awake.getAsLong();
    }

    /** Returns the time of this machine. */
    static long now() {
        return MACHINE.read();
    }

    /**
     * Returns the sum of the larger progress of the two clocks from each reading to the next. With the larger total
     * alone, an earlier lead of one clock would hide a later suspend.
     */
    synchronized long read() {
        // The offset moves only as far as the readings around it demand, so that a pause here does not count twice.
        long before = awake.getAsLong();
        long counted = counting.getAsLong();
        long after = awake.getAsLong();
        if (counted - after > offset) {
            gained += counted - after - offset;
            offset = counted - after;
        } else if (offset - (counted - before) > tolerance) {
            offset = counted - before + tolerance;
        }
        return after + gained;
    }

    private static long monotonic() {
        return System.nanoTime() - ORIGIN;
    }

    private static long uptime() {
        try {
            UPTIME.seek(0);
            return parseSeconds(UPTIME_LINE, UPTIME.read(UPTIME_LINE));
        } catch (IOException | RuntimeException unreadable) {
            // The monotonic clock goes on alone until the next reading succeeds.
            return 0;
        }
    }

    /** Parses the decimal number at the start of a line. It allocates nothing, so a full heap cannot stop the clock. */
    static long parseSeconds(byte[] line, int length) {
        long nanos = 0;
        int at = 0;
        for (; at < length && line[at] >= '0' && line[at] <= '9'; at++) {
            nanos = nanos * 10 + (line[at] - '0') * SECOND;
        }
        if (at < length && line[at] == '.') {
            for (long unit = SECOND / 10; ++at < length && line[at] >= '0' && line[at] <= '9'; unit /= 10) {
                nanos += (line[at] - '0') * unit;
            }
        }
        return nanos;
    }

    private static RandomAccessFile openUptime() {
        try {
            return new RandomAccessFile("/proc/uptime", "r");
        } catch (IOException missing) {
            return null;
        }
    }
}
