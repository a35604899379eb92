"""What a client sends and keeps open while its replicas are slow, against mock servers."""

import json
import os
import stat
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from secure import SecureCluster
from support import TIMEOUT, proxy, until

import tenure
from tenure._core import http, release_call, standing

LEASE = {"namespace": "default", "name": "a", "token": "1"}


class Mock(ThreadingHTTPServer):
    """A replica that grants and renews. `before` sees each path, and may wait or return an HTTP status of a proxy."""

    request_queue_size = 256

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.before, self.duration, self.is_overloaded = lambda _: None, "3s", False
        self.accepted, self.open, self.paths = 0, set(), []
        self.ended = threading.Event()

    def count(self, call):
        return sum(path.endswith(call) for path in self.paths)

    def open_connections(self):
        """Counts the connections that the client has not closed, although their handlers may be waiting."""

        def is_open(connection):
            with suppress(OSError):
                return connection.getsockopt(6, 11, 1)[0] == 1  # The state in TCP_INFO is ESTABLISHED.
            return False

        return sum(map(is_open, list(self.open)))


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def handle(self):
        self.server.accepted += 1
        self.server.open.add(self.connection)
        with suppress(OSError):
            super().handle()

    def do_GET(self):
        server, path = self.server, self.path.partition("?")[0]
        self.rfile.read(int(self.headers["Content-Length"]))
        server.paths.append(path)
        status = server.before(path)
        message = {"header": {}, "lease": LEASE, "granted": {"lease": LEASE}, "outcome": "RELEASED"}
        message |= {"results": [{"renewed": {"duration": server.duration}}], "overloaded": server.is_overloaded}
        message |= {"events": [{"type": "CREATED", "revision": len(server.paths), "lease": LEASE}]}
        body = b"no route" if status else json.dumps(message).encode() + b"\n"
        self.wfile.write(b"HTTP/1.1 %d \r\nContent-Length: %d\r\n\r\n%s" % (status or 200, len(body), body))

    do_POST = do_GET


@pytest.fixture
def serve():
    with ExitStack() as stack:

        def serve():
            server = stack.enter_context(Mock())
            threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
            stack.callback(server.shutdown)
            stack.callback(server.ended.set)
            return server

        yield serve


def client_of(*servers, **options):
    return tenure.Client([server.url for server in servers], discovery=False, **options)


def silence(server, call=""):
    server.before = lambda path: path.endswith(call) and server.ended.wait(TIMEOUT) and None


def test_the_first_call_goes_to_a_random_replica():
    firsts = set()
    for _ in range(40):
        with tenure.Client("127.0.0.1:1,127.0.0.1:2") as client:
            firsts.add(client.urls[0])
    assert len(firsts) == 2


@pytest.mark.parametrize("is_overloaded", [False, True])
def test_an_overloaded_cluster_gets_no_hedge(serve, is_overloaded):
    server = serve()
    server.is_overloaded = is_overloaded
    server.before = lambda path: (time.sleep(0.3) or silence(server, "/renew")) if path == "/v1/renew" else None
    with client_of(server) as client:
        assert client.lease("a", duration=3, raise_on_loss=False).acquire().lost.wait(TIMEOUT)
        assert (server.count("/renew") == 2) is is_overloaded


def test_an_overloaded_cluster_gets_fewer_renewals_and_a_hedge_if_it_was_quick(serve):
    server, times, renewed_again = serve(), [], threading.Event()
    server.duration, server.is_overloaded = "9s", True

    def before(path):
        if path == "/v1/renew":
            times.append(time.monotonic())
            if len(times) == 2:
                server.ended.wait(TIMEOUT)
            elif len(times) == 4:
                renewed_again.set()

    server.before = before
    with client_of(server) as client, client.lease("a", duration=9) as lease:
        assert renewed_again.wait(TIMEOUT)
        assert times[1] - times[0] > 2.5 and lease.valid


def test_a_holder_keeps_its_connection_between_distant_renewals(serve, monkeypatch):
    monkeypatch.setattr(http, "IDLE_TIMEOUT", 0.2)
    server = serve()
    server.duration = "9s"
    with client_of(server) as client:
        with client.lease("a", duration=9):
            until(lambda: server.count("/renew") == 1)
            accepted = server.accepted
            until(lambda: server.count("/renew") == 3)
            assert server.accepted == accepted
        until(lambda: not server.open_connections())


def test_a_late_response_leaves_a_spare(serve):
    server = serve()
    server.before = lambda _: time.sleep(1.5 if len(server.paths) == 1 else 0)
    with client_of(server, attempt_timeout=1) as client:
        client.get("a")
        time.sleep(1.5)
        # One call takes the idle connection, and the other the spare.
        server.before = lambda _: time.sleep(0.5)
        other = threading.Thread(target=client.get, args=("a",))
        other.start()
        client.get("a")
        other.join()
        assert (server.accepted, len(server.paths)) == (2, 4)


def test_a_renewal_that_shows_a_light_load_ends_the_spares(serve):
    server, hedged = serve(), threading.Event()
    server.duration = "6s"

    def before(path):
        if path == "/v1/renew":
            hedged.wait(TIMEOUT) if server.count("/renew") == 1 else threading.Timer(0.3, hedged.set).start()

    server.before = before
    with client_of(server) as client, client.lease("a", duration=6):
        until(lambda: server.count("/renew") >= 5)
        assert server.accepted > 1 and server.open_connections() == 1


def test_parked_connections_are_bounded_and_end_with_the_client(serve):
    silence(server := serve())
    with client_of(server, attempt_timeout=0.1, request_timeout=4) as client:
        pytest.raises(tenure.TenureError, client.get, "a")
        until(lambda: server.open_connections() == 4, seconds=5)
        assert server.accepted > 4
    until(lambda: not server.open_connections(), seconds=5)


def test_a_parked_connection_ends_after_its_time(serve, monkeypatch):
    monkeypatch.setattr("tenure._core.transport.MAX_PARKED_TIME", 2)
    silence(server := serve())
    with client_of(server, request_timeout=0.5) as client:
        pytest.raises(tenure.TenureError, client.get, "a")
        assert server.open_connections()
        until(lambda: not server.open_connections(), seconds=10)


def test_a_cancelled_call_closes_its_connection(serve):
    silence(server := serve())
    with client_of(server) as client:
        job = client._call(lambda session: tenure._core.calls.get(session, "/a", False, False))
        until(lambda: server.paths)
        job.cancel()
        until(lambda: not server.open_connections(), seconds=2)


def test_a_parked_handshake_goes_on_and_sends_nothing():
    def delay_handshake(piece):
        time.sleep(3 if piece.startswith(b"\x16") else 0)
        return piece

    def read(client):
        with suppress(tenure.NotApplied):
            return [client.get("a")]

    with SecureCluster() as cluster, proxy(cluster.urls[0], delay_handshake, cluster.host) as url:
        options = {"ca": cluster.secrets / "ca.pem", "token": cluster.token, "discovery": False, "request_timeout": 2}
        with tenure.Client(url.replace("http:", "https:"), **options) as client:
            pytest.raises(tenure.NotApplied, client.put, "a")
            time.sleep(4)
            # On a busy machine, a handshake may take longer still.
            assert until(lambda: read(client)) == [None]


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_a_forked_child_drops_a_parked_handshake(serve, monkeypatch):
    sockets, connect = [], http.Addresses.connect

    async def noting_connect(*arguments):
        opened, address = await connect(*arguments)
        sockets.append(opened)
        return opened, address

    monkeypatch.setattr(http.Addresses, "connect", noting_connect)
    server = serve()
    server.finish_request = lambda *_: server.ended.wait(TIMEOUT)
    with tenure.Client(server.url.replace("http:", "https:"), request_timeout=1) as client:
        pytest.raises(tenure.NotApplied, client.get, "a")
        assert stat.S_ISSOCK(os.fstat(sockets[0].fileno()).st_mode)
        if not (child := os.fork()):
            os._exit(stat.S_ISSOCK(os.fstat(sockets[0].fileno()).st_mode))
        assert os.waitpid(child, 0)[1] == 0


def test_a_release_hedge_beyond_the_limit_is_skipped(serve, monkeypatch):
    # Each release has one hedge, which does not time out.
    monkeypatch.setattr(release_call, "release_hedges", lambda *_, is_dense: [1])
    monkeypatch.setattr(release_call, "SHORT_TIMEOUT", TIMEOUT)
    server = serve()
    with client_of(server, attempt_timeout=TIMEOUT, request_timeout=3 * TIMEOUT) as client:
        leases = [client.lease(f"a{number}", duration=600).acquire() for number in range(40)]
        silence(server)
        with ThreadPoolExecutor(len(leases)) as pool:
            releases = [pool.submit(lease.release) for lease in leases]
            until(lambda: server.count("/release") >= 40 + 32)
            time.sleep(2)
            server.ended.set()
        assert all(release.result() for release in releases) and server.count("/release") == 40 + 32


def test_a_heartbeat_waits_longer_after_each_call_that_fails(serve, monkeypatch):
    server, delays = serve(), []
    monkeypatch.setattr(standing, "rejoin_delay", lambda *arguments: delays.append(arguments) or 0.01)
    with client_of(server, request_timeout=0.3) as client, client.heartbeat("a", duration=1):
        server.before = lambda _: 503
        until(lambda: len(delays) >= 3)
        server.before = lambda _: None
    assert [delay[:2] for delay in delays[:3]] == [(1, 0), (1, 1), (1, 2)]
    assert len({delay[2] for delay in delays}) == len(delays)


def test_a_node_that_returns_waits_for_a_slow_grant(serve):
    server = serve()
    with client_of(server, attempt_timeout=1) as client, client.heartbeat("a", duration=3):
        server.before = lambda path: time.sleep(1.5) if path.endswith("/acquire") else 503
        until(lambda: server.count("/acquire") == 2)
        server.before, renewals = lambda _: None, server.count("/renew")
        until(lambda: server.count("/renew") > renewals)
        assert server.count("/acquire") == 2


@pytest.mark.parametrize("call", ["get", "wait", "watch"])
def test_a_client_that_was_served_outlasts_a_proxy_without_a_route(serve, call):
    server = serve()
    server.duration = "60s"
    with client_of(server) as client, client.watch() as events:
        events.next(TIMEOUT)
        routed = time.monotonic() + 2
        server.before = lambda _: 404 if time.monotonic() < routed else None
        calls = {"get": lambda: client.get("a"), "wait": client.lease("a", duration=60).acquire}
        assert calls.get(call, lambda: events.next(TIMEOUT))()
        assert time.monotonic() >= routed
