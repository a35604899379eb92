package dev.tenure;

import java.io.BufferedInputStream;
import java.io.ByteArrayOutputStream;
import java.io.EOFException;
import java.io.IOException;
import java.io.InputStream;
import java.net.InetAddress;
import java.net.ProtocolException;
import java.net.Socket;
import java.net.SocketTimeoutException;
import java.nio.ByteBuffer;
import java.nio.channels.SocketChannel;
import java.nio.charset.StandardCharsets;
import java.security.GeneralSecurityException;
import java.util.Arrays;
import java.util.HashMap;
import java.util.Locale;
import java.util.Map;

/**
 * The part of HTTP/1.1 that the API needs, for one request at a time. The client of the JDK cannot be used: it connects
 * only to the first address of a name, and looks the name up for each request.
 */
final class Connection extends Cutoff {
    private static final int MAX_MESSAGE_BYTES = 128 << 20;
    private static final int MAX_HEADER_BYTES = 16 << 10;
    private static final int MAX_HEADERS = 200;
    private static final int TLS_ALERT = 0x15;
    /** The bytes after the data of the last chunk. */
    private static final byte[] ENDING = "\r\n0\r\n\r\n".getBytes(StandardCharsets.US_ASCII);

    final Endpoint endpoint;
    volatile InetAddress address;
    /** A flag that is set when another call has failed at the endpoint. The pool guards it and the phase. */
    boolean doubted;
    Pool.Phase phase;
    /** The Tenure-Standby header of the last response, which may be empty. */
    String announcement = "";
    private SocketChannel channel;
    /** The socket of the channel, or one that encrypts it. */
    private Socket socket;
    private InputStream input;
    private boolean isUsed;
    private final byte[] buffer = new byte[8192];
    /** The bounds of the part of the body that is in the buffer, and was not returned yet. */
    private int start;
    private int end;
    /** The bytes that are left of the chunk or the body. A body that ends with the connection has the most. */
    private long left;
    private boolean chunked;
    private boolean inChunk;
    private boolean keepAlive;

    Connection(Endpoint endpoint) {
        this.endpoint = endpoint;
    }

    /** Connects, unless that has happened, for a call that has this much time left. */
    void open(long timeLeft) throws IOException, GeneralSecurityException, InterruptedException {
        if (channel == null) {
            channel = new Dial(endpoint.addresses, endpoint.url.port(), timeLeft).connect(this);
            guard(channel);
            address = channel.socket().getInetAddress();
            socket = endpoint.url.secure() ? endpoint.encrypt(channel.socket()) : channel.socket();
            input = new BufferedInputStream(socket.getInputStream());
        }
    }

    /** Sends a request, and returns the status of the response. */
    int exchange(byte[] request) throws IOException {
        isUsed = true;
        socket.setSoTimeout(0);
        try {
            socket.getOutputStream().write(request);
        } catch (IOException broken) {
            // A server that has refused this client has said why before it closed the connection.
            checkProtocol();
            throw broken;
        }
        checkProtocol();
        try {
            int status;
            do {
                status = readHead();
            } while (status / 100 == 1);
            return status;
        } catch (NumberFormatException | IndexOutOfBoundsException malformed) {
            throw new ProtocolException("the head of the response is malformed");
        }
    }

    private void checkProtocol() throws IOException {
        input.mark(1);
        int first = input.read();
        input.reset();
        if (first < 0) {
            throw new EOFException("the connection was closed without a response, "
                    + "so check that the port is listen.kube of a running replica");
        } else if (first != 'H') {
            throw new Mismatch(first == TLS_ALERT ? Mismatch.NEEDS_TLS : Mismatch.WRONG_PORT, null);
        }
    }

    private int readHead() throws IOException {
        String first = headLine();
        Map<String, String> headers = headers();
        int status = Integer.parseInt(first.substring(9, 12));
        String length = status == 204 || status == 304 ? "0" : headers.get("content-length");
        chunked = headers.getOrDefault("transfer-encoding", "").endsWith("chunked");
        announcement = headers.getOrDefault("tenure-standby", "");
        inChunk = false;
        left = chunked ? 0 : length == null ? Long.MAX_VALUE : Long.parseLong(length);
        keepAlive = first.startsWith("http/1.1") && !headers.getOrDefault("connection", "").contains("close")
                && (chunked || length != null);
        return status;
    }

    private Map<String, String> headers() throws IOException {
        var headers = new HashMap<String, String>();
        for (int count = 0; count < MAX_HEADERS; count++) {
            String[] parts = headLine().split(":", 2);
            if (parts.length < 2) {
                return headers;
            }
            headers.put(parts[0], parts[1].strip());
        }
        throw new ProtocolException("the response has more than " + MAX_HEADERS + " headers");
    }

    private String headLine() throws IOException {
        var line = new StringBuilder();
        for (int next = input.read(); next != '\n'; next = input.read()) {
            if (next < 0) {
                throw new EOFException("the replica has closed the connection");
            } else if (line.append((char) next).length() > MAX_HEADER_BYTES) {
                throw new ProtocolException("a header of the response has more than " + MAX_HEADER_BYTES + " bytes");
            }
        }
        return line.toString().strip().toLowerCase(Locale.ROOT);
    }

    /** Returns the next line of the body, or all that is left of it. */
    String read(boolean oneLine) throws IOException {
        var text = new ByteArrayOutputStream();
        for (boolean ended = false; !ended && (start < end || fill()); ) {
            int from = start;
            while (start < end && !ended) {
                ended = buffer[start++] == '\n' && oneLine;
            }
            text.write(buffer, from, start - from);
            if (text.size() > MAX_MESSAGE_BYTES) {
                throw new ProtocolException("a message has more than " + MAX_MESSAGE_BYTES + " bytes");
            }
        }
        if (oneLine && text.size() == 0) {
            throw new EOFException("the response was cut off");
        }
        return text.toString(StandardCharsets.UTF_8);
    }

    /** Reads more of the body, and tells whether there was any. */
    private boolean fill() throws IOException {
        if (left == 0 && chunked) {
            nextChunk();
        }
        if (left <= 0) {
            return false;
        }
        int count = input.read(buffer, 0, (int) Math.min(buffer.length, left));
        if (count < 0 && (keepAlive || chunked)) {
            throw new EOFException("the response was truncated");
        }
        start = 0;
        end = Math.max(count, 0);
        left = count < 0 ? 0 : left - count;
        return count > 0;
    }

    private void nextChunk() throws IOException {
        if (inChunk) {
            headLine();
        }
        inChunk = true;
        String size = headLine().split(";", 2)[0].strip();
        if (!size.matches("[0-9a-f]{1,15}")) {
            throw new ProtocolException("a chunk of the response is malformed");
        }
        left = Long.parseLong(size, 16);
        if (left == 0) {
            headers();
            chunked = false;
        }
    }

    /** Tells without waiting whether the response has ended, and another request may follow. */
    boolean isReusable() {
        try {
            if (chunked && left == 0 && input.available() == ENDING.length) {
                input.mark(ENDING.length);
                chunked = !Arrays.equals(input.readNBytes(ENDING.length), ENDING);
                if (chunked) {
                    input.reset();
                }
            }
            return keepAlive && !chunked && left == 0 && start == end;
        } catch (IOException broken) {
            return false;
        }
    }

    /** Tells at once whether an idle connection is fit for a request, and still open at the other end. */
    boolean isAlive() {
        try {
            if (!isUsed) {
                // The session tickets that follow a handshake are no sign of an end.
                socket.setSoTimeout(1);
                input.read();
                return false;
            }
            channel.configureBlocking(false);
            boolean silent = channel.read(ByteBuffer.allocate(1)) == 0;
            channel.configureBlocking(true);
            return silent && isReusable();
        } catch (IOException failure) {
            return failure instanceof SocketTimeoutException;
        }
    }
}
