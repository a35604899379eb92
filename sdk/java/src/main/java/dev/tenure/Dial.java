package dev.tenure;

import java.io.IOException;
import java.net.ConnectException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.StandardSocketOptions;
import java.nio.channels.ClosedSelectorException;
import java.nio.channels.SelectionKey;
import java.nio.channels.Selector;
import java.nio.channels.SocketChannel;
import java.nio.channels.UnsupportedAddressTypeException;
import java.util.ArrayDeque;
import java.util.LinkedHashMap;
import java.util.Map;

/** The way to a connection with the first address of a name that accepts one. */
final class Dial {
    /** The time to make a connection. A TLS handshake may take as long as its attempt, and then be parked. */
    private static final long TIMEOUT = 5 * Clock.SECOND;
    private static final String SILENT = "no address has accepted the connection in time";

    private final Addresses addresses;
    private final int port;
    /** The time that the call has left. With little of it, each address gets less. */
    private final long left;
    private final Map<SocketChannel, InetAddress> pending = new LinkedHashMap<>();
    private final long deadline = Clock.now() + TIMEOUT;
    private IOException failure;

    Dial(Addresses addresses, int port, long left) {
        this.addresses = addresses;
        this.port = port;
        this.left = left;
    }

    /** Returns a channel that blocks. An interrupt closes it, which a plain socket would ignore. */
    SocketChannel connect(Cutoff cutoff) throws IOException, InterruptedException {
        var untried = new ArrayDeque<>(addresses.get(cutoff, left));
        try {
            SocketChannel winner = race(untried, cutoff);
            winner.configureBlocking(true);
            winner.setOption(StandardSocketOptions.TCP_NODELAY, true);
            pending.remove(winner);
            return winner;
        } finally {
            pending.keySet().forEach(Cutoff::closeQuietly);
            pending.values().forEach(addresses::avoid);
        }
    }

    private SocketChannel race(ArrayDeque<InetAddress> untried, Cutoff cutoff)
            throws IOException, InterruptedException {
        try (var selector = Selector.open()) {
            cutoff.guard(selector);
            while (!untried.isEmpty() || !pending.isEmpty()) {
                if (!untried.isEmpty() && !begin(untried.remove(), selector)) {
                    continue;
                }
                SocketChannel winner = finished();
                if (winner == null && !pending.isEmpty()) {
                    selector.select(key -> {}, Pace.nextAddressDelay(left) / Clock.MILLISECOND);
                    winner = finished();
                }
                if (winner != null) {
                    return winner;
                } else if (Thread.interrupted()) {
                    throw new InterruptedException();
                } else if (Clock.now() >= deadline) {
                    throw new ConnectException(SILENT);
                }
            }
            throw failure;
        } catch (ClosedSelectorException cut) {
            throw new ConnectException(SILENT);
        }
    }

    /** Tells whether a connection to this address is on its way. */
    private boolean begin(InetAddress address, Selector selector) throws IOException {
        var channel = SocketChannel.open();
        pending.put(channel, address);
        try {
            channel.configureBlocking(false).register(selector, SelectionKey.OP_CONNECT);
            channel.connect(new InetSocketAddress(address, port));
            return true;
        } catch (IOException error) {
            failed(channel, error);
        } catch (UnsupportedAddressTypeException error) {
            failed(channel, new ConnectException("this JVM has no IPv6"));
        }
        return false;
    }

    /** Returns a channel that is connected, or null. */
    private SocketChannel finished() {
        for (SocketChannel channel : pending.keySet().toArray(SocketChannel[]::new)) {
            try {
                if (channel.finishConnect()) {
                    return channel;
                }
            } catch (IOException error) {
                failed(channel, error);
            }
        }
        return null;
    }

    private void failed(SocketChannel channel, IOException error) {
        failure = failure == null ? error : failure;
        addresses.avoid(pending.remove(channel));
        Cutoff.closeQuietly(channel);
    }
}
