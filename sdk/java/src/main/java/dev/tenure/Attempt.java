package dev.tenure;

import dev.tenure.TenureException.Kind;
import java.io.IOException;
import java.net.InetAddress;
import java.net.UnknownHostException;
import java.nio.channels.SocketChannel;
import java.util.concurrent.Future;
import java.util.function.Consumer;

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
    /** The receiver of a refusal, which comes before the connection is given back. */
    Consumer<TenureException> onRefusal = refusal -> {};
    /** The Tenure-Standby header of the response, which may be empty. */
    String announcement = "";
    private final Role role;
    private final Call call;
    private final String path;
    private final Cutoff cutoff = new Cutoff();
    /** The connection, once the request may have been sent. */
    private volatile Connection connection;
    private volatile InetAddress address;
    private int httpStatus;
    private volatile boolean usesStandby;
    /** A flag that is set while nobody reads, and the connection is fit for another request. */
    private boolean resting;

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
        TenureException failure;
        try {
            String text = read(timeout);
            Json message = text.startsWith("{") ? Json.parse(text) : new Json(null);
            if (httpStatus != 200 || !message.has("header")) {
                throw TenureException.ofAnswer(endpoint.url.toString(), httpStatus, message.get("error"));
            }
            call.check.accept(message);
            rest(true);
            call.transport.answered(endpoint);
            return message;
        } catch (TenureException error) {
            failure = error;
        } catch (RuntimeException error) {
            String text = endpoint.url + ": the response is cut off or malformed";
            failure = new TenureException(Kind.OUTCOME_UNKNOWN, text, error);
        }
        if (!failure.reason().isEmpty()) {
            rest(true);
            if (!failure.isTemporary()) {
                call.transport.answered(endpoint);
                onRefusal.accept(failure);
            }
        }
        close();
        if (!call.isClosed() && !blamesStandby()) {
            failed(failure);
        }
        throw failure;
    }

    /** Tells whether a failure may only mean that the standby connection had been closed. */
    boolean blamesStandby() {
        return usesStandby && httpStatus == 0;
    }

    boolean mayBeSent() {
        return connection != null;
    }

    /** Makes later attempts avoid a replica that has not answered this one. */
    void avoidReplica() {
        failed(TenureException.unknown("the caller cancelled the request"));
    }

    /** Makes later connections prefer the other addresses of the host. */
    void avoidAddress() {
        if (address != null) {
            endpoint.addresses.avoid(address);
        }
    }

    /** Makes the next attempt avoid whatever may have caused a failure. */
    private void failed(TenureException failure) {
        if (role == Role.PROBE) {
            return;
        }
        // The other connections lead to the same address, and have the same certificate.
        boolean blamesConnection = failure.status().equals("UNAUTHENTICATED")
                || failure.isTemporary() && (failure.reason().isEmpty() || endpoint.addresses.count() > 1);
        if (blamesConnection && role == Role.RENEWAL) {
            call.transport.pool.drop(endpoint);
        } else if (blamesConnection) {
            call.transport.pool.doubt(endpoint);
        }
        if (failure.isTemporary() || role == Role.RENEWAL) {
            avoidAddress();
            call.transport.avoid(endpoint);
        }
    }

    /** Returns a line of a stream, or the whole of another response. */
    private String read(long timeout) throws InterruptedException {
        rest(false);
        Future<?> timer = Cutoff.after(timeout, cutoff::cut);
        try {
            checkWanted();
            if (connection == null) {
                send(call.transport.request(endpoint.url, path, call.body, timeout, call.report));
            }
            boolean isStream = call.maxSilence > 0 && httpStatus == 200;
            String text = connection.read(isStream);
            if (isStream && text.isEmpty()) {
                throw TenureException.unknown(endpoint.url + ": the response was cut off");
            }
            return text;
        } catch (IOException error) {
            checkWanted();
            throw failure(Mismatch.explain(error));
        } finally {
            timer.cancel(false);
        }
    }

    private void checkWanted() throws InterruptedException {
        if (Thread.interrupted()) {
            throw new InterruptedException();
        }
        call.checkOpen();
    }

    private void send(byte[] request) throws IOException, InterruptedException {
        Connection opened = call.transport.pool.take(endpoint, call.mayTakeReserved);
        if (opened == null && role == Role.RENEWAL) {
            opened = call.transport.standby.take(endpoint);
            usesStandby = opened != null;
        }
        if (opened == null) {
            SocketChannel channel = new Dial(endpoint.addresses, endpoint.url.port(), call.left).connect(cutoff);
            address = channel.socket().getInetAddress();
            cutoff.guard(channel);
            opened = endpoint.open(channel);
        }
        cutoff.guard(opened);
        address = opened.address;
        connection = opened;
        httpStatus = connection.exchange(request);
        announcement = opened.announcement;
    }

    private TenureException failure(IOException error) {
        boolean explained = error instanceof Mismatch || error instanceof UnknownHostException;
        String why = cutoff.isCut() ? SILENT : error.toString();
        Kind kind = connection == null || error instanceof Mismatch ? Kind.NOT_APPLIED : Kind.OUTCOME_UNKNOWN;
        return new TenureException(kind, endpoint.url + ": " + (explained ? error.getMessage() : why), error);
    }

    private synchronized void rest(boolean resting) {
        if (!resting && connection != null && !this.resting) {
            call.checkOpen();
            throw TenureException.unknown(endpoint.url + ": the attempt has ended");
        }
        this.resting = resting;
    }

    @Override
    public synchronized void close() {
        if (resting && !cutoff.isCut()) {
            cutoff.guard(null);
            call.transport.pool.put(endpoint, connection);
        }
        resting = false;
        cutoff.cut();
    }
}
