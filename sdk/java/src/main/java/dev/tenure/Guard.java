package dev.tenure;

import java.io.FileInputStream;
import java.io.IOException;
import java.net.StandardProtocolFamily;
import java.net.UnixDomainSocketAddress;
import java.nio.ByteBuffer;
import java.nio.channels.SocketChannel;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayDeque;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;

/**
 * The connection to {@code tenure guard}, which ends the requests of this process once the process has died. Nothing
 * waits for the guard, and its failures are only logged.
 *
 * <p>The channel is non-blocking, so an interrupt of the calling thread cannot close it. One daemon thread polls it. A
 * selector would delay the exit of the JVM, and some JDKs shut a registered channel down when they close it.
 */
final class Guard {
    /** A request that the guard knows of. */
    static final class Registration {
        /** Stands for a request that is not registered. Its methods do nothing. */
        static final Registration NONE = new Registration(null, null, null, 0);

        private final Guard guard;
        private final byte[] addLine;
        private final byte[] dropLine;
        private final long duration;
        private long dropAt = NEVER;

        private Registration(Guard guard, byte[] addLine, byte[] dropLine, long duration) {
            this.guard = guard;
            this.addLine = addLine;
            this.dropLine = dropLine;
            this.duration = duration;
        }

        /** Unregisters the request, because it has ended or must outlive the process. */
        void drop() {
            if (guard != null) {
                guard.drop(this);
            }
        }

        /** Unregisters a request that is no longer renewed, once it must have expired. It works on a full heap. */
        void dropAtExpiry() {
            if (guard != null) {
                guard.planDrop(this);
            }
        }
    }

    static final int MAX_OPEN = 10_000;
    private static final int MAX_LINE_BYTES = 4096;
    /** The bound of the unwritten lines. It is enough to add and drop every open request. */
    private static final int MAX_UNWRITTEN = 4 * MAX_OPEN;
    private static final long NEVER = Long.MAX_VALUE;
    private static final long STALL_TIMEOUT = 100 * Clock.MILLISECOND;
    private static final long POLL_INTERVAL = 100 * Clock.MILLISECOND;
    private static final long FLUSH_INTERVAL = Clock.MILLISECOND;
    private static final long RECONNECT_DELAY = Clock.SECOND;
    private static final int MAX_WARNINGS = 16;
    private static final String CONSEQUENCE = "leases of this process expire as usual after a crash";
    private static final String PROCESS = UUID.randomUUID().toString();
    private static final Map<String, Guard> GUARDS = new ConcurrentHashMap<>();

    private final String path;
    private final Set<Registration> open = new LinkedHashSet<>();
    private final Queue<byte[]> unwritten = new ArrayDeque<>();
    /** The bytes that come before the unwritten lines. */
    private final ByteBuffer output = ByteBuffer.allocate(8 * MAX_LINE_BYTES);
    private final ByteBuffer input = ByteBuffer.allocate(MAX_LINE_BYTES);
    private final ByteBuffer statusLine = ByteBuffer.allocate(MAX_LINE_BYTES + 1);
    /** The messages that the thread has yet to log, because a slow logger must not delay a call. */
    private final Queue<String> warnings = new ArrayDeque<>();
    private SocketChannel channel;
    private long progressAt;
    private long connectAt = Long.MIN_VALUE;
    private long nextDropAt = NEVER;
    private boolean hasThread;
    private boolean isGuarded;
    private boolean hasWarned;
    private boolean hasWarnedOfLimit;

    private Guard(String path) {
        this.path = path;
    }

    /** Returns the connection that all clients share. It opens nothing. */
    static Guard at(String path) {
        return GUARDS.computeIfAbsent(path, Guard::new);
    }

    /** Tells whether the newest status on the present connection says that the process is guarded. */
    synchronized boolean isGuarded() {
        exchange();
        return isGuarded;
    }

    /** Registers a request that is about to be sent, if there is room for it. */
    synchronized Registration add(String id, Acquire request) {
        byte[] line = line(Map.of("add", id, "namespace", request.namespace(), "name", request.name(),
                "holder", request.holder(), "kind", request.guardKind()));
        // The cluster rejects names of this length.
        if (line.length > MAX_LINE_BYTES || !startThread()) {
            return Registration.NONE;
        } else if (open.size() >= MAX_OPEN) {
            if (!hasWarnedOfLimit) {
                log("has " + MAX_OPEN + " open requests, which is the limit, so further ");
            }
            hasWarnedOfLimit = true;
            return Registration.NONE;
        }
        var registration = new Registration(this, line, line(Map.of("drop", id)), request.duration().toNanos());
        open.add(registration);
        send(line);
        return registration;
    }

    private synchronized void drop(Registration registration) {
        if (open.remove(registration)) {
            send(registration.dropLine);
        }
    }

    private synchronized void planDrop(Registration registration) {
        // The thread may see it one interval late.
        registration.dropAt = Math.min(registration.dropAt, Clock.now() + registration.duration - POLL_INTERVAL);
        nextDropAt = Math.min(nextDropAt, registration.dropAt);
    }

    private boolean startThread() {
        try {
            if (!hasThread) {
                Threads.repeating(this::run).start();
                hasThread = true;
            }
            return true;
        } catch (OutOfMemoryError noThread) {
            return false;
        }
    }

    private void run() throws InterruptedException {
        while (true) {
            Log.warn(pollUntilWarning());
        }
    }

    private synchronized String pollUntilWarning() throws InterruptedException {
        while (warnings.isEmpty()) {
            TimeUnit.NANOSECONDS.timedWait(this, hasBacklog() ? FLUSH_INTERVAL : POLL_INTERVAL);
            dropExpired();
            exchange();
        }
        return warnings.remove();
    }

    private void dropExpired() {
        long now = Clock.now();
        if (now < nextDropAt) {
            return;
        }
        long next = NEVER;
        for (Registration registration : List.copyOf(open)) {
            if (registration.dropAt <= now) {
                drop(registration);
            } else {
                next = Math.min(next, registration.dropAt);
            }
        }
        nextDropAt = next;
    }

    private boolean hasBacklog() {
        return output.position() > 0 || !unwritten.isEmpty();
    }

    private void send(byte[] line) {
        boolean hadBacklog = hasBacklog();
        try {
            if (channel != null) {
                progressAt = hadBacklog ? progressAt : Clock.now();
                unwritten.add(line);
            }
        } catch (OutOfMemoryError full) {
            disconnect(full);
        }
        exchange();
        if (!hadBacklog && hasBacklog()) {
            notifyAll();
        }
    }

    /** Connects, reads and writes as far as that is possible without waiting. */
    private void exchange() {
        try {
            if (channel == null && !open.isEmpty() && Clock.now() >= connectAt) {
                connect();
            }
            if (channel != null) {
                read();
                flush();
            }
        } catch (IOException | RuntimeException | OutOfMemoryError failure) {
            // This includes the UnsupportedOperationException of a system without Unix sockets.
            disconnect(failure);
        }
    }

    private void connect() throws IOException {
        Map<String, Object> file = Files.readAttributes(Path.of(path), "unix:dev,ino");
        String socket = Long.toUnsignedString((Long) file.get("dev")) + ":"
                + Long.toUnsignedString((Long) file.get("ino"));
        channel = SocketChannel.open(StandardProtocolFamily.UNIX);
        channel.configureBlocking(false);
        if (!channel.connect(UnixDomainSocketAddress.of(path)) && !channel.finishConnect()) {
            throw new IOException("it accepts no connection");
        }
        progressAt = Clock.now();
        unwritten.add(line(Map.of(
                "v", 1, "process", PROCESS, "pid", ProcessHandle.current().pid(), "boot", bootId(), "socket", socket)));
        for (Registration registration : open) {
            unwritten.add(registration.addLine);
        }
    }

    private void flush() throws IOException {
        while (hasBacklog()) {
            while (!unwritten.isEmpty() && unwritten.peek().length <= output.remaining()) {
                output.put(unwritten.remove());
            }
            int written = channel.write(output.flip());
            output.compact();
            if (written > 0) {
                progressAt = Clock.now();
            } else if (Clock.now() - progressAt >= STALL_TIMEOUT || unwritten.size() > MAX_UNWRITTEN) {
                throw new IOException("it has stopped reading");
            } else {
                return;
            }
        }
    }

    private void read() throws IOException {
        if (channel.read(input.clear()) < 0) {
            throw new IOException("it has closed the connection");
        }
        for (input.flip(); input.hasRemaining(); ) {
            byte next = input.get();
            if (next == '\n') {
                // A line that fills the buffer is too long.
                if (statusLine.hasRemaining()) {
                    noteStatus(new String(statusLine.array(), 0, statusLine.position(), StandardCharsets.UTF_8));
                }
                statusLine.clear();
            } else if (statusLine.hasRemaining()) {
                statusLine.put(next);
            }
        }
    }

    private void noteStatus(String line) {
        Json status;
        try {
            status = Json.parse(line);
        } catch (RuntimeException malformed) {
            return;
        }
        if (status.get("guarded").value() instanceof Boolean guarded) {
            isGuarded = guarded;
            if (guarded) {
                hasWarned = false;
            } else {
                warn("rejects this process", status.text("reason"));
            }
        }
    }

    private void disconnect(Throwable cause) {
        SocketChannel closing = channel;
        channel = null;
        isGuarded = false;
        unwritten.clear();
        output.clear();
        statusLine.clear();
        connectAt = Clock.now() + RECONNECT_DELAY;
        try (closing) {
            warn("is not available", cause.toString());
        } catch (IOException | OutOfMemoryError ignored) {
            // The next connection starts afresh in any case.
        }
    }

    private void warn(String problem, String reason) {
        if (!hasWarned) {
            log(problem + " (" + Json.write(reason) + "), so ");
            hasWarned = true;
        }
    }

    private void log(String problem) {
        if (warnings.size() < MAX_WARNINGS) {
            warnings.add("the guard at " + Json.write(path) + " " + problem + CONSEQUENCE);
            notifyAll();
        }
    }

    private static byte[] line(Map<String, Object> fields) {
        return (Json.write(fields) + "\n").getBytes(StandardCharsets.UTF_8);
    }

    private static String bootId() {
        // Unlike a channel, this stream also works on an interrupted thread.
        try (var file = new FileInputStream("/proc/sys/kernel/random/boot_id")) {
            return new String(file.readAllBytes(), StandardCharsets.UTF_8).strip();
        } catch (IOException unreadable) {
            return "";
        }
    }
}
