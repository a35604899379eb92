package dev.tenure;

import java.util.concurrent.TimeUnit;

/**
 * Interrupts work whose lease has run out, even if all other threads of the SDK are stuck. While the heap is full, one
 * allocation can block for as long as other threads keep the garbage collector busy.
 *
 * <p>All watchdogs share one thread, which needs neither memory nor the monitors of the keeper and the hold. Only the
 * interrupt itself can delay it: that closes a channel on which the work waits, and schedules a virtual thread.
 */
final class Watchdog {
    /** The bound of each wait, because timers stand still while the machine is suspended. */
    private static final long MAX_SLEEP = 250 * Clock.MILLISECOND;
    private static final Runnable LOOP = Watchdog::loop;
    /** Guards the list and the state of the thread. */
    private static final Object LOCK = new Object();
    /** The armed watchdogs. They form a linked list, which grows without an allocation. */
    private static Watchdog first;
    private static boolean isRunning;

    private final Hold hold;
    private final Runnable interruption;
    private Watchdog next;

    /** The interruption must allocate nothing, and must have no effect if the work was interrupted for its loss. */
    Watchdog(Hold hold, Runnable interruption) {
        this.hold = hold;
        this.interruption = interruption;
    }

    /** Runs the static initialisers, which must not meet a full heap. */
    static void initialise() {}

    /** Starts to watch. If no thread can be started, the next call tries again. */
    void arm() {
        synchronized (LOCK) {
            next = first;
            first = this;
            if (isRunning) {
                LOCK.notifyAll();
                return;
            }
            isRunning = true;
        }
        if (!Threads.tryStart(LOOP)) {
            synchronized (LOCK) {
                isRunning = false;
            }
        }
    }

    /** Stops watching. An interruption that has just begun still runs. */
    void disarm() {
        synchronized (LOCK) {
            if (first == this) {
                first = next;
            } else {
                Watchdog before = first;
                while (before != null && before.next != this) {
                    before = before.next;
                }
                if (before != null) {
                    before.next = next;
                }
            }
            next = null;
        }
    }

    private static void loop() {
        while (true) {
            try {
                Watchdog due = awaitDue();
                if (due == null) {
                    return;
                }
                due.interruption.run();
            } catch (InterruptedException | RuntimeException | Error disturbed) {
                // An interrupt closes the channel that the work waits on, which can fail. Other work needs this thread.
                Waits.pause(Waits.AFTER_ERROR);
            }
        }
    }

    /** Disarms and returns a watchdog once its lease has run out. Returns null if the thread must end. */
    private static Watchdog awaitDue() throws InterruptedException {
        synchronized (LOCK) {
            while (first != null) {
                long now = Clock.now();
                long sleep = MAX_SLEEP;
                for (Watchdog watchdog = first; watchdog != null; watchdog = watchdog.next) {
                    long left = watchdog.hold.timeLeft(now);
                    if (left == 0) {
                        watchdog.disarm();
                        return watchdog;
                    }
                    sleep = Math.min(sleep, left);
                }
                TimeUnit.NANOSECONDS.timedWait(LOCK, sleep);
            }
            isRunning = false;
            return null;
        }
    }
}
