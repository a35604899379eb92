package dev.tenure;

/** Fills the heap of a small JVM for some time, as a few large requests do. */
final class FullHeap {
    private static volatile Object kept;

    private FullHeap() {}

    /** Takes all memory that becomes free during this time, and keeps it. */
    static void fill(long millis) {
        Object[] rows = null;
        long end = Long.MAX_VALUE;
        for (int size = 1 << 16; System.nanoTime() < end; ) {
            try {
                Object[] more = new Object[size];
                more[0] = rows;
                rows = more;
                kept = rows;
            } catch (OutOfMemoryError full) {
                if (size == 1 && end == Long.MAX_VALUE) {
                    end = System.nanoTime() + millis * 1_000_000;
                }
                size = Math.max(size / 4, 1);
            }
        }
    }

    static void free() {
        kept = null;
    }
}
