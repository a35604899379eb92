package dev.tenure;

import dev.tenure.TenureException.Kind;
import java.io.IOException;
import java.net.UnknownHostException;
import java.util.concurrent.Future;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;

/** One request to one replica. One thread reads its messages, and any thread may close it. */
final class Attempt implements AutoCloseable {
    /** What the failure of an attempt changes. */
    enum Role {
        /** The client leaves the replica, but keeps the connection that is reserved for renewals. */
        CALL,
        /** The client leaves the replica, and closes all idle connections to it. */
        RENEWAL,
        /** Nothing changes. */
        PROBE
    }

    static final String SILENT = "the replica did not respond in time";

    final Endpoint endpoint;
    /** The time before the request was sent. */
    final long begun = Clock.now();
    /** The Tenure-Standby header of the response, which may be empty. */
    String announcement = "";
    /** False if no thread can be left waiting for the connection after the attempt. */
    volatile boolean mayPark = true;
    /** True once the request may have been sent. */
    volatile boolean isSent;
    private final Role role;
    private final Call call;
    private final String path;
    /** This gets a permit when a read or the attempt ends. */
    private final Semaphore finished = new Semaphore(0);
    private volatile Connection connection;
    private volatile boolean isEnded;
    private int httpStatus;
    /** The result of the last read. While there is a text, the connection is fit for another request. */
    private volatile String text;
    private volatile Throwable error;

    Attempt(Call call, Endpoint endpoint, Role role) {
        this.role = role;
        this.call = call;
        this.endpoint = endpoint;
        path = call.path.get();
    }

    /**
     * Returns the next message, and first sends the request if that is still to do. The reader stops after the last
     * message, so the end of the answer is a failure.
     */
    Json next(long timeout) throws InterruptedException {
        boolean isFirst = !isSent;
        TenureException failure;
        try {
            String read = read(timeout);
            Json message = read.startsWith("{") ? Json.parse(read) : new Json(null);
            if (httpStatus != 200 || !message.has("header")) {
                String url = endpoint.url.toString();
                throw TenureException.ofAnswer(url, httpStatus, message.get("error"), call.transport.served);
            }
            call.check.accept(message);
            call.transport.answered(endpoint, isFirst);
            return message;
        } catch (TenureException thrown) {
            failure = thrown;
        } catch (RuntimeException thrown) {
            String problem = endpoint.url + ": the response is cut off or malformed";
            failure = new TenureException(Kind.OUTCOME_UNKNOWN, problem, thrown);
        }
        if (failure.reason().isEmpty()) {
            text = null;
        } else if (!failure.isTemporary()) {
            call.transport.answered(endpoint, isFirst);
        }
        // The connection of a probe stays until its caller has decided whether the client moves.
        if (role != Role.PROBE) {
            close();
        }
        if (!call.isClosed()) {
            failed(failure);
        }
        throw failure;
    }

    /** Makes later attempts avoid a replica that has not answered this one. */
    void avoidReplica() {
        failed(TenureException.unknown("the caller cancelled the request"));
    }

    /** Makes later connections prefer the other addresses of the host. */
    void avoidAddress() {
        if (connection != null && connection.address != null) {
            endpoint.addresses.avoid(connection.address);
        }
    }

    /** Makes the next attempt avoid whatever may have caused a failure. */
    private void failed(TenureException failure) {
        if (role == Role.PROBE) {
            return;
        }
        // The other connections lead to the same address, and have the same certificate.
        boolean blamesConnection = failure.status().equals("UNAUTHENTICATED")
                || failure.isTemporary() && (failure.reason().isEmpty() || endpoint.addresses.list().size() > 1);
        if (blamesConnection && role == Role.RENEWAL) {
            call.transport.pool.drop(endpoint);
        } else if (blamesConnection) {
            call.transport.pool.doubt(endpoint);
        }
        if (failure.isTemporary() || role == Role.RENEWAL) {
            avoidAddress();
            call.transport.avoid(endpoint, isSent);
        }
    }

    /** Returns a line of a stream, or the whole of another response. */
    private String read(long timeout) throws InterruptedException {
        long deadline = Clock.now() + timeout;
        checkWanted();
        byte[] request = isSent ? null : call.transport.request(endpoint.url, path, call.body, timeout, call.report);
        beginRead();
        if (role == Role.RENEWAL) {
            // It has a thread of its own, and its renewal ends it.
            fetch(request);
        } else if (request == null || !Threads.tryStart(() -> fetch(request))) {
            mayPark = false;
            Future<?> timer = Cutoff.after(deadline - Clock.now(), this::close);
            fetch(request);
            timer.cancel(false);
        }
        if (!finished.tryAcquire(deadline - Clock.now(), TimeUnit.NANOSECONDS)) {
            end(true);
        }
        String read = text;
        if (read != null) {
            return read;
        }
        checkWanted();
        if (error instanceof InterruptedException interrupted) {
            throw interrupted;
        } else if (error instanceof Error fatal) {
            throw fatal;
        }
        throw failure(error instanceof IOException broken ? Mismatch.explain(broken) : error);
    }

    private void checkWanted() throws InterruptedException {
        if (Thread.interrupted()) {
            throw new InterruptedException();
        }
        call.checkOpen();
    }

    private synchronized void beginRead() {
        if (isEnded) {
            throw TenureException.unknown(endpoint.url + ": the attempt has ended");
        }
        text = null;
        connection = connection != null ? connection : call.transport.connection(endpoint, call, role == Role.RENEWAL);
    }

    /** Reads a text, and first sends the request unless that is null. This goes on if the connection is parked. */
    private void fetch(byte[] request) {
        try {
            connection.open(call.left);
            if (goesOn(null)) {
                if (request != null) {
                    httpStatus = connection.exchange(request);
                    announcement = connection.announcement;
                }
                goesOn(connection.read(call.maxSilence > 0 && httpStatus == 200));
            }
        } catch (Exception | Error thrown) {
            error = thrown;
            connection.close();
        } finally {
            finished.release();
        }
    }

    /** Notes that the connection is open or has delivered a text. If the attempt has ended, that makes it a spare. */
    private synchronized boolean goesOn(String read) {
        if (isEnded) {
            call.transport.pool.park(connection, Pool.Phase.SPARE);
            return false;
        }
        isSent = true;
        text = read;
        return true;
    }

    private TenureException failure(Throwable cause) {
        boolean explained = cause instanceof Mismatch || cause instanceof UnknownHostException;
        String silence = endpoint.addresses.list().isEmpty() ? "the name server did not respond in time" : SILENT;
        String why = explained ? cause.getMessage() : isEnded ? silence : String.valueOf(cause);
        Kind kind = !isSent || cause instanceof Mismatch ? Kind.NOT_APPLIED : Kind.OUTCOME_UNKNOWN;
        return new TenureException(kind, endpoint.url + ": " + why, cause);
    }

    /** Ends the attempt. It parks its connection if it has timed out or lost a race, unless that carries a stream. */
    synchronized void end(boolean parks) {
        boolean hasConnection = !isEnded && connection != null;
        isEnded = true;
        if (hasConnection && text != null && !parks) {
            call.transport.pool.put(connection);
        } else if (hasConnection && parks && mayPark && !(isSent && call.maxSilence > 0)) {
            Pool.Phase phase = text != null ? Pool.Phase.SPARE : isSent ? Pool.Phase.RESPONDING : Pool.Phase.OPENING;
            call.transport.pool.park(connection, phase);
        } else if (hasConnection) {
            connection.close();
        }
        finished.release();
    }

    @Override
    public void close() {
        end(false);
    }
}
