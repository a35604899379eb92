package dev.tenure;

import java.io.IOException;
import java.net.InetAddress;
import java.net.Socket;
import java.nio.channels.SocketChannel;
import java.security.GeneralSecurityException;
import java.security.cert.X509Certificate;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.List;
import java.util.concurrent.Future;
import javax.net.ssl.SSLSocket;

/** One URL, with the addresses of its host and the idle connections to them. */
final class Endpoint {
    private record Idle(Connection connection, Future<?> expiry) {}

    private static final long IDLE_TIMEOUT = 30 * Clock.SECOND;
    private static final int MAX_IDLE = 16;
    /** The time for the end of a response after its last message. Only then is a connection reused. */
    private static final long DRAIN_TIMEOUT = 50 * Clock.MILLISECOND;
    /** The type of a host name among the alternative names of a certificate. */
    private static final int DNS_NAME = 2;

    final Url url;
    final Addresses addresses;
    private final Transport transport;
    /** The idle connections, the newest first. */
    private final Deque<Idle> idle = new ArrayDeque<>();
    private boolean closed;

    Endpoint(Transport transport, Url url) {
        this.transport = transport;
        this.url = url;
        addresses = new Addresses(url.host());
    }

    /** Returns an idle connection, or null. */
    synchronized Connection reuse() {
        while (!idle.isEmpty()) {
            Idle newest = idle.pop();
            if (newest.expiry.cancel(false) && newest.connection.isAlive()) {
                return newest.connection;
            }
            newest.connection.close();
        }
        return null;
    }

    /** Makes a connection of a channel, with TLS if the URL asks for it. */
    Connection open(SocketChannel channel) throws IOException {
        try {
            return new Connection(channel, url.secure() ? encrypt(channel.socket()) : channel.socket());
        } catch (GeneralSecurityException error) {
            throw new IOException("TLS cannot be set up: " + error, error);
        }
    }

    private Socket encrypt(Socket plain) throws IOException, GeneralSecurityException {
        var factory = transport.files.context(transport.warnings).getSocketFactory();
        var socket = (SSLSocket) factory.createSocket(plain, url.host(), url.port(), true);
        // The JDK finds no certificate valid for a host with an underscore, so such a name is compared here.
        boolean underscore = url.host().contains("_");
        var parameters = socket.getSSLParameters();
        parameters.setEndpointIdentificationAlgorithm(underscore ? null : "HTTPS");
        socket.setSSLParameters(parameters);
        socket.startHandshake();
        if (underscore && !isForHost((X509Certificate) socket.getSession().getPeerCertificates()[0])) {
            throw new Mismatch(Mismatch.OTHER_HOST + ": it must list a host with an underscore in full", null);
        }
        return socket;
    }

    private boolean isForHost(X509Certificate certificate) throws GeneralSecurityException {
        var names = certificate.getSubjectAlternativeNames();
        return names != null && names.stream().anyMatch(
                (List<?> name) -> name.get(0).equals(DNS_NAME) && url.host().equalsIgnoreCase((String) name.get(1)));
    }

    /** Keeps a connection whose last message was read, if its response ends soon. */
    void giveBack(Connection connection) {
        try {
            if (connection.isReusable()) {
                keep(connection);
            } else {
                Transport.THREADS.execute(() -> drain(connection));
            }
        } catch (IOException broken) {
            connection.close();
        }
    }

    private void drain(Connection connection) {
        Future<?> timer = Cutoff.after(DRAIN_TIMEOUT, connection::close);
        try {
            connection.read(false);
            if (timer.cancel(false) && connection.isReusable()) {
                keep(connection);
                return;
            }
        } catch (IOException broken) {
            timer.cancel(false);
        }
        connection.close();
    }

    private synchronized void keep(Connection connection) {
        if (closed || idle.size() == MAX_IDLE) {
            connection.close();
        } else {
            idle.push(new Idle(connection, Cutoff.after(IDLE_TIMEOUT, () -> expire(connection))));
        }
    }

    private synchronized void expire(Connection connection) {
        if (idle.removeIf(each -> each.connection == connection)) {
            connection.close();
        }
    }

    /** Makes the next attempt at this URL avoid whatever may have caused a failure. The address may be null. */
    void failed(InetAddress address, TenureException failure) {
        if (address != null && failure.isTemporary()) {
            addresses.avoid(address);
        }
        // The other connections lead to the same address, and have the same certificate.
        if (failure.isTemporary() && (failure.reason().isEmpty() || addresses.count() > 1)
                || failure.status().equals("UNAUTHENTICATED")) {
            disconnect();
        }
    }

    /** Closes the idle connections, and keeps none from now on. */
    synchronized void close() {
        closed = true;
        disconnect();
    }

    private synchronized void disconnect() {
        for (Idle each : idle) {
            each.expiry.cancel(false);
            each.connection.close();
        }
        idle.clear();
    }
}
