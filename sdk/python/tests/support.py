"""Helpers that wait, freeze replicas and disturb connections."""

import queue
import signal
import socket
import socketserver
import threading
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from urllib.parse import urlsplit

import waiting

SDK = Path(__file__).resolve().parents[1]
# The seconds after which something that must happen has failed to.
TIMEOUT = 45
until = partial(waiting.until, seconds=TIMEOUT, pause=0.05)


def queue_of(client, name):
    return [waiter.holder for waiter in client.get(name, queue=True).queue if not waiter.detached]


def start_term(election):
    """Runs an election in the background until it leads. Returns a function that shuts it down, and waits for that."""
    shutdown, terms = threading.Event(), queue.Queue()
    running = threading.Thread(
        target=election.run_until, args=(shutdown, lambda term: terms.put(term) or term.cancelled.wait()), daemon=True
    )
    running.start()
    terms.get(timeout=TIMEOUT)
    return lambda: shutdown.set() or running.join(TIMEOUT)


def follower_first(cluster):
    """Returns a replica that is not the raft leader, and all URLs beginning with its own."""
    node = cluster.raft_leader() % 3 + 1
    return node, cluster.urls[node - 1 :] + cluster.urls[: node - 1]


@contextmanager
def frozen(cluster, *nodes):
    for node in nodes:
        cluster.processes[node].send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        for node in nodes:
            cluster.processes[node].send_signal(signal.SIGCONT)
        cluster.wait_until_ready()


@contextmanager
def proxy(url, change, host="127.0.0.1"):
    """Yields a URL that leads to a replica. Each piece of an answer goes through `change`."""
    target = urlsplit(url)

    def copy(source, sink, change):
        with suppress(OSError):
            while piece := source.recv(65536):
                sink.sendall(change(piece))
            sink.shutdown(socket.SHUT_RDWR)

    class Handler(socketserver.BaseRequestHandler):
        def handle(self):
            with socket.create_connection((target.hostname, target.port)) as replica:
                threading.Thread(target=copy, args=(self.request, replica, bytes), daemon=True).start()
                copy(replica, self.request, change)

    with socketserver.ThreadingTCPServer((host, 0), Handler) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield f"http://{host}:{server.server_address[1]}"
        finally:
            server.shutdown()
