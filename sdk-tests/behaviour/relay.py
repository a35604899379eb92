"""An address in front of a replica. It fails for one scene, while the replica goes on serving the others."""

from __future__ import annotations

import contextlib
import socket
import threading
from collections.abc import Callable, Iterator

from .link import Link, end

Address = tuple[str, int]

# All relays have the same port, so that the addresses of several can stand behind one name.
PORT = 7700


class Relay:
    """A loopback address that passes bytes on. It refuses connections until it is opened."""

    def __init__(self, host: str, port: int = PORT) -> None:
        self.host, self.port = host, port
        self.bytes_from_clients = 0
        # All connections since the last break, and the functions that see what clients send before it is passed on.
        self.links: list[Link] = []
        self.listeners: list[Callable[[Relay, Link, bytes], None]] = []
        self._delay = 0.0
        self._target: Address | None = None
        self._listener: socket.socket | None = None
        self._plugs: list[socket.socket] = []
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
        with self._lock:
            self._target = None
            for link in self.links:
                link.is_black_hole = True
        self._listen()
        return self

    @contextlib.contextmanager
    def frozen(self) -> Iterator[None]:
        """Freezes the relay until the end of a block, and then breaks the connections that it has swallowed."""
        target = self._target
        self.freeze()
        yield
        self._target = target
        self.break_connections()

    def delay_answers(self, seconds: float) -> None:
        """Makes all answers from now on so late, like an overloaded replica."""
        with self._lock:
            self._delay = seconds
            for link in self.links:
                link.delay = seconds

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
        listener = socket.create_server((self.host, self.port), backlog=0)
        self._plugs += [listener, socket.create_connection((self.host, self.port))]
        return self

    def break_connections(self) -> None:
        """Ends the connections that there are."""
        with self._lock:
            links, plugs, self.links, self._plugs = self.links, self._plugs, [], []
        for link in links:
            link.end()
        for plug in plugs:
            end(plug)

    def close(self) -> None:
        """Refuses connections, and ends those that there are."""
        with self._lock:
            listener, self._listener = self._listener, None
        if listener:
            end(listener)
        self.break_connections()

    def _listen(self) -> None:
        if not self._listener:
            self._listener = socket.create_server((self.host, self.port))
            threading.Thread(target=self._accept, args=(self._listener,), daemon=True).start()

    def _accept(self, listener: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while True:
                client, _ = listener.accept()
                with self._lock:
                    if self._listener is listener:
                        self._pass_on(client)
                    else:
                        end(client)

    def _pass_on(self, client: socket.socket) -> None:
        # A source address for each relay keeps the scenes clear of the replica's limits for one source.
        replica = socket.create_connection(self._target, source_address=(self.host, 0)) if self._target else None
        for side in filter(None, (client, replica)):
            side.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        link = Link(client, replica)
        link.delay = self._delay
        self.links.append(link)
        threading.Thread(target=link.carry, args=(self._requests(link),), daemon=True).start()

    def _requests(self, link: Link) -> Iterator[bytes]:
        for data in link.requests():
            self.bytes_from_clients += len(data)
            for listener in self.listeners:
                listener(self, link, data)
            self._passes_requests.wait()
            yield data
