"""An address in front of a replica. It fails for one scene, while the replica goes on serving the others."""

from __future__ import annotations

import contextlib
import socket
import threading
from collections.abc import Iterator

Address = tuple[str, int]

# All relays have the same port, so that the addresses of several can stand behind one name.
PORT = 7700


class Relay:
    """A loopback address that passes bytes on. It refuses connections until it is opened."""

    def __init__(self, host: str) -> None:
        self.host = host
        self.bytes_from_clients = 0
        self._target: Address | None = None
        self._listener: socket.socket | None = None
        self._connections: list[socket.socket] = []
        self._lock = threading.Lock()
        self._passes_requests = threading.Event()
        self._passes_requests.set()

    def open(self, target: Address) -> Relay:
        """Passes all connections from now on to the target, and breaks those that there are."""
        self._target = target
        self.break_connections()
        self._listen()
        return self

    def freeze(self) -> Relay:
        """Accepts connections and keeps them, but passes nothing on, like a process that is stopped."""
        self._target = None
        self._listen()
        return self

    @contextlib.contextmanager
    def delaying_requests(self) -> Iterator[None]:
        """Holds back what clients send until the end of a block, while the answers of open streams still arrive."""
        self._passes_requests.clear()
        try:
            yield
        finally:
            self._passes_requests.set()

    def drop_packets(self) -> Relay:
        """Lets nobody connect and tells nobody so, like a machine without power. The relay must be closed."""
        # Linux ignores further attempts while the queue of a listener is full.
        listener = socket.create_server((self.host, PORT), backlog=0)
        self._connections += [listener, socket.create_connection((self.host, PORT))]
        return self

    def break_connections(self) -> None:
        """Ends the connections that there are."""
        with self._lock:
            connections, self._connections = self._connections, []
        for connection in connections:
            _end(connection)

    def close(self) -> None:
        """Refuses connections, and ends those that there are."""
        with self._lock:
            listener, self._listener = self._listener, None
        if listener:
            _end(listener)
        self.break_connections()

    def _listen(self) -> None:
        if not self._listener:
            self._listener = socket.create_server((self.host, PORT))
            threading.Thread(target=self._accept, args=(self._listener,), daemon=True).start()

    def _accept(self, listener: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while True:
                client, _ = listener.accept()
                with self._lock:
                    if self._listener is listener:
                        self._pass_on(client)
                    else:
                        _end(client)

    def _pass_on(self, client: socket.socket) -> None:
        self._connections.append(client)
        if target := self._target:
            # A source address for each relay keeps the scenes clear of the replica's limits for one source.
            replica = socket.create_connection(target, source_address=(self.host, 0))
            self._connections.append(replica)
            for source, sink in ((client, replica), (replica, client)):
                sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                threading.Thread(target=self._copy, args=(source, sink, source is client), daemon=True).start()

    def _copy(self, source: socket.socket, sink: socket.socket, from_client: bool) -> None:
        with contextlib.suppress(OSError):
            while (data := source.recv(1 << 16)) and self._target:
                if from_client:
                    self.bytes_from_clients += len(data)
                    self._passes_requests.wait()
                sink.sendall(data)
        if self._target:
            with contextlib.suppress(OSError):
                sink.shutdown(socket.SHUT_WR)


def _end(connection: socket.socket) -> None:
    # Only the shutdown wakes a thread that waits on the socket.
    with contextlib.suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)
    connection.close()
