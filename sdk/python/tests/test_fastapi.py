"""The lifespan `elected` in real uvicorn processes: a worker that stops leaves the queue, and keeps no lease."""

import os
import signal
import socket

import pytest
from support import SDK, TIMEOUT, queue_of, until

pytestmark = pytest.mark.frameworks
SIGNALS = pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT], ids=lambda it: it.name)


@pytest.fixture
def serve(python):
    """Returns a function that starts a server. By default, its lease does not expire during a test."""

    def start(work="returning", duration=600, workers=1):
        arguments = "-m", "uvicorn", "stopping_app:app", "--uds", "socket", "--log-level", "warning"
        env = {"PYTHONPATH": str(SDK / "tests/workers"), "WORK": work, "DURATION": f"{duration}s"}
        return python(*arguments, "--workers", str(workers), "--timeout-worker-healthcheck", str(TIMEOUT), **env)

    return start


@pytest.fixture
def tokens(tmp_path):
    def read(kind="start"):
        (tmp_path / kind).touch()
        return [int(line.split()[1]) for line in (tmp_path / kind).read_text().splitlines()]

    return read


def assert_left_nothing(client):
    lease = client.get("work", queue=True)
    assert not lease.held and not lease.queue
    until(lambda: {hold.end_reason for hold in client.history("work")} == {"RELEASED"}, seconds=5)


@SIGNALS
def test_a_standby_leaves_the_queue_and_a_leader_releases(client, serve, tokens, number):
    leader = serve()
    until(tokens)
    standby = serve()
    until(lambda: queue_of(client, "work"))
    standby.send_signal(number)
    standby.wait(TIMEOUT)
    assert not client.get("work", queue=True).queue
    leader.send_signal(number)
    leader.wait(TIMEOUT)
    assert_left_nothing(client)
    assert len(tokens()) == 1


@SIGNALS
@pytest.mark.parametrize("role", ["leader", "standby"])
def test_a_worker_withdraws_while_a_slow_request_delays_its_shutdown(client, serve, tokens, tmp_path, role, number):
    other = client.lease("work").acquire() if role == "standby" else None
    server = serve()
    until(lambda: queue_of(client, "work") if other else tokens())
    with socket.socket(socket.AF_UNIX) as connection:
        until(lambda: connection.connect_ex(str(tmp_path / "socket")) == 0)
        connection.sendall(b"GET /slow HTTP/1.1\r\nHost: shop\r\n\r\n")
        until(lambda: tokens("request"))
        server.send_signal(number)
        until(lambda: not client.get("work").waiters if other else not client.get("work").held, seconds=15)
        if other:
            other.release()
        assert_left_nothing(client)
        (tmp_path / "respond").touch()
        assert connection.recv(4096).startswith(b"HTTP/1.1 200")
    server.wait(TIMEOUT)
    assert len(tokens()) == (0 if other else 1)


@SIGNALS
@pytest.mark.parametrize("kill", [os.kill, os.killpg], ids=["supervisor", "group"])
def test_workers_that_stop_together_leave_nothing(client, serve, tokens, kill, number):
    server = serve(workers=3)
    until(lambda: tokens() and len(queue_of(client, "work")) == 2)
    kill(server.pid, number)
    server.wait(TIMEOUT)
    assert_left_nothing(client)


@pytest.mark.parametrize("cause", ["yield", "SIGTERM"])
def test_a_thread_of_cancelled_work_ends_before_the_next_term(client, serve, tokens, pool, cause):
    server = serve("threaded", duration=8)
    [token] = until(tokens)

    def succeed():
        with client.lease("work", timeout=TIMEOUT):
            return tokens("finished")

    successor = pool.submit(succeed)
    until(lambda: queue_of(client, "work"))
    if cause == "yield":
        client.request_yield("work")
    else:
        server.terminate()
        server.wait(TIMEOUT)
        lease = client.get("work")
        assert not lease.held or lease.token > token
    assert successor.result(TIMEOUT) == [token]


def test_a_worker_whose_work_does_not_stop_exits(client, serve, tokens):
    server = serve("stuck", duration=6)
    until(tokens)
    client.revoke("work")
    assert server.wait(TIMEOUT) == 75


@pytest.mark.parametrize("work", ["failing", "interrupted"])
def test_failed_work_begins_again_after_its_lease_has_expired(client, serve, tokens, work):
    serve(work, duration=4)
    until(lambda: len(tokens()) > 1)
    assert client.history("work")[-1].end_reason == "EXPIRED"


def test_work_that_returns_keeps_the_lease_until_the_shutdown(client, serve, tokens):
    server = serve("short")
    until(tokens)
    for _ in range(3):
        renewed = client.get("work").renew_time
        until(lambda renewed=renewed: client.get("work").renew_time > renewed)
    server.terminate()
    server.wait(TIMEOUT)
    assert_left_nothing(client)
    assert len(tokens()) == 1
