"""Hedges, contact and waiters, against the shared vectors and a mock server."""

import asyncio
import json
import re
import threading
import time
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from support import SDK, TIMEOUT

import tenure
from tenure._core.clock import Instant
from tenure._core.pacing import Contact, Latency, max_backoff, next_address_delay, release_hedges

VECTORS = json.loads((SDK / "../../sdk-tests/recovery.json").read_text())
VERSION = re.search(r'(?m)^version = "(.*)"', (SDK / "pyproject.toml").read_text())[1]
ZERO = Instant(0, 0)
QUEUED = {"header": {}, "queued": {"position": 1}}
DENIED = {"header": {}, "denied": {}}


@contextmanager
def mock(respond):
    """Yields the options of a client whose server sends the messages of `respond(path, body)`."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            body = json.loads(self.rfile.read(int(self.headers["Content-Length"])) or "{}")
            assert self.headers["User-Agent"] == f"tenure-python/{VERSION}"
            with suppress(OSError):
                self.send_response(200)
                self.end_headers()
                for message in [{"header": {}}] if self.path.endswith("/release") else respond(self.path, body):
                    self.wfile.write(json.dumps(message).encode() + b"\n")

        do_POST = do_GET

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield {"urls": f"http://127.0.0.1:{server.server_port}", "discovery": False, "request_timeout": 3}
        finally:
            server.shutdown()


@pytest.mark.parametrize("case", VECTORS["urgency"])
def test_urgent_delays_are_those_of_the_vectors(case):
    assert round(max_backoff(case["left_ms"] / 1000) * 1000) == case["backoff_ms"]
    assert round(next_address_delay(case["left_ms"] / 1000) * 1000) == case["next_address_ms"]


@pytest.mark.parametrize("case", VECTORS["releases"])
def test_release_hedges_are_those_of_the_vectors(case):
    delays = release_hedges(case["timeout_ms"] / 1000, is_dense=case["dense"])
    assert [{"after_ms": round(delay * 1000)} for delay in delays] == case["delays"]


def test_contact_is_that_of_the_vectors():
    contact = Contact(ZERO)
    for step in VECTORS["contact"]:
        at, event = ZERO.plus(step["at_ms"] / 1000), step["event"]
        if event == "failure":
            contact.failed(at)
        else:
            contact.heard(at, is_stale=event == "stale", is_behind=event == "behind")
        assert contact.lost_at == ZERO.plus(step["lost_at_ms"] / 1000)


def test_silent_attempts_that_overlap_count_once():
    latency = Latency()
    for sent in range(4):
        latency.note_silence(ZERO.plus(sent), ZERO.plus(sent + 3))
    assert latency.silences == 2


@pytest.mark.parametrize("is_async", [False, True])
def test_an_observer_reports_the_states_of_the_vectors(is_async):
    present = {}

    async def observe(client):
        watch = client.election("a").observe()
        for step in VECTORS["observer"]:
            present.update(step)
            state = await watch.next_state(TIMEOUT) if is_async else watch.next_state(TIMEOUT)
            seen = state.value.token if state.value else 0, state.is_current
            assert seen == (step["token"], step["current"]), step["name"]
        watch.close()
        with pytest.raises(StopAsyncIteration if is_async else StopIteration):
            await watch.next_state() if is_async else watch.next_state()

    with mock(lambda path, _: present["initial" if "sendInitial=true" in path else "resumed"]) as options:
        asyncio.run(observe((tenure.aio if is_async else tenure).Client(**options)))


def shedding(first, last):
    """Returns a server that sheds the first stream, and is then out of reach for longer than the request timeout."""
    [case], arrivals = VECTORS["shed"], []

    def respond(*_):
        arrivals.append(time.monotonic())
        if len(arrivals) == 1:
            return [first, case["first"][-1]]
        return [last] if arrivals[-1] - arrivals[0] > case["outage_ms"] / 1000 else []

    return mock(respond)


def test_a_waiter_that_was_shed_outlasts_the_request_timeout():
    with shedding(QUEUED, DENIED) as options, tenure.Client(**options) as client:
        assert client.lease("a").acquire(timeout=7) is None


def test_a_watch_that_was_shed_outlasts_the_request_timeout():
    first, last = VECTORS["shed"][0]["first"][0], VECTORS["observer"][2]["resumed"][-1]
    with shedding(first, last) as options, tenure.Client(**options) as client:
        assert client.watch().next(TIMEOUT).revision == 2


def test_a_watch_that_was_shed_fails_when_none_of_several_replicas_responds(given_order):
    streams = iter([VECTORS["shed"][0]["first"]])
    with mock(lambda *_: next(streams, [])) as options, mock(lambda *_: []) as other:
        options["urls"] += "," + other["urls"]
        with tenure.Client(**options) as client:
            watch = client.watch()
            with pytest.raises(tenure.NotApplied):
                watch.next(TIMEOUT)


def test_a_wait_that_the_replica_does_not_end_returns_by_the_own_clock():
    def respond(*_):
        for _ in range(100):
            yield QUEUED
            time.sleep(0.2)
        yield DENIED

    with mock(respond) as options, tenure.Client(**options) as client:
        begun = time.monotonic()
        assert client.lease("a").acquire(timeout=1) is None
        assert time.monotonic() - begun < 10


def test_a_detached_waiter_asks_again_with_a_new_id_and_the_same_name():
    bodies = []

    def respond(_, body):
        bodies.append(body)
        return [{"header": {}, "ended": {"reason": "DETACHED"}} if len(bodies) == 1 else DENIED]

    with mock(respond) as options, tenure.Client(**options) as client:
        assert client.lease("a").acquire(timeout=0.01) is None
    assert bodies[0]["holder"] == bodies[-1]["holder"]
    assert bodies[0]["requestId"] != bodies[-1]["requestId"]
