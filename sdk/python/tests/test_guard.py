"""The registration of requests with `tenure guard`."""

import asyncio
import os
import signal
import socket
import tempfile
import time
from datetime import datetime, timezone
from pathlib import Path

import pytest
from mock_guard import MockGuard
from support import TIMEOUT, frozen, queue_of, start_term, until

import tenure
from tenure._core import guard as module
from tenure.integrations.patroni._keys import Keys
from tenure.integrations.patroni._section import client_of

CONSEQUENCE = "leases of this process expire as usual after a crash"


@pytest.fixture
def path(monkeypatch):
    # The folders of pytest can be too long for a socket.
    with tempfile.TemporaryDirectory() as folder:
        monkeypatch.setenv("TENURE_GUARD", f"{folder}/guard.sock")
        yield f"{folder}/guard.sock"


@pytest.fixture
def start(path):
    guards = []

    def start(*args, **options):
        guards.append(MockGuard(path, *args, **options))
        return guards[-1]

    yield start
    for guard in guards:
        guard.close()


@pytest.fixture
def guard(start):
    return start()


@pytest.fixture
def client(path, connect):
    return connect()


@pytest.fixture
def warnings(caplog, path):
    return lambda: [message for message in caplog.messages if path in message and CONSEQUENCE in message]


def flood(client, count):
    """Registers requests in one burst, without sending them to the cluster."""

    async def add(session):
        fields = {"namespace": "n", "name": "x" * 100, "holder": "h", "kind": "lease"}
        return [session.guard.add(f"id-{number}", 60, **fields) for number in range(count)]

    return client._call(add).wait()


def added_names(client, guard):
    """Returns the names that were registered, once a last request shows that all lines have arrived."""
    client.lease("last").acquire()
    until(lambda: "last" in [line["name"] for line in guard.having("add")])
    return [line["name"] for line in guard.having("add")][:-1]


def test_the_lines_of_a_lock(guard, client, connect, namespace, path):
    assert not guard.connections
    client.lease("a", holder="me").acquire().release()
    guard.await_drops(1)
    hello, add, drop = guard.lines
    boot, file = Path("/proc/sys/kernel/random/boot_id").read_text().strip(), os.stat(path)
    socket = f"{file.st_dev}:{file.st_ino}"
    assert hello == {"v": 1, "process": hello["process"], "pid": os.getpid(), "boot": boot, "socket": socket}
    assert add == {"add": drop["drop"], "namespace": namespace, "name": "a", "holder": "me", "kind": "lease"}
    assert len(drop) == 1
    connect().lease("a").acquire().release()
    guard.await_drops(2)
    assert len(guard.connections) == 1


def test_the_add_precedes_the_request_and_has_its_id(guard, pool):
    with socket.create_server(("127.0.0.1", 0)) as replica:
        replica.settimeout(TIMEOUT)
        url = f"127.0.0.1:{replica.getsockname()[1]}"
        with tenure.Client(url, discovery=False, request_timeout=1) as client:
            call = pool.submit(client.lease("a", duration=1).acquire)
            with replica.accept()[0] as connection:
                [add] = until(lambda: guard.having("add"))
                assert add["add"].encode() in connection.recv(65536)
            assert isinstance(call.exception(TIMEOUT), tenure.TenureError)
            guard.await_drops(1)


def test_each_kind(guard, client, namespace):
    start_term(client.election("election"))()
    client.lease("permit", limit=2).acquire().release()
    client.lease("reader", shared=True).acquire().release()
    for lease in client.acquire_all([client.lease("set-a"), client.lease("set-b")]):
        lease.release()
    with client.heartbeat(namespace), client.once("job", datetime.now(timezone.utc)):
        pass
    with client.shard_group("group", 3) as group:
        group.next(TIMEOUT)
    guard.await_drops(8)
    assert [(line["namespace"], line["name"], line["kind"]) for line in guard.having("add")] == [
        *((namespace, name, "lease") for name in ("election", "permit", "reader", "set-a", "set-b")),
        ("nodes", namespace, "heartbeat"),
        (namespace, "job", "run"),
        (namespace, "group", "worker"),
    ]


def test_denial_refusal_and_loss_leave_nothing_open(guard, client):
    lease = client.lease("a", duration=600, renew_every=0.1).acquire()
    assert not client.lease("a", duration=600).acquire(blocking=False)
    assert not client.lease("a", duration=600).acquire(timeout=0.1)
    with pytest.raises(tenure.TenureError):
        client.lease("b", duration=600, data=bytes(5000)).acquire()
    until(lambda: len(guard.having("drop")) == 3)
    assert guard.open_ids() == {guard.having("add")[0]["add"]}
    client.revoke("a")
    assert lease.lost.wait(TIMEOUT)
    # The guard reads in order, so it would have had a drop before this registration.
    with client.lease("later", duration=600):
        until(lambda: len(guard.having("add")) == 5)
        assert len(guard.having("drop")) == 3
    lease.release()
    guard.await_drops(5)


def test_asyncio_drops_a_cancelled_waiter(guard, client, cluster, namespace):
    async def main():
        async with tenure.aio.Client(cluster.urls, namespace=namespace) as aio:
            async with aio.lease("a", duration=600):
                waiter = asyncio.create_task(aio.lease("a", duration=600).acquire())
                await asyncio.to_thread(until, lambda: queue_of(client, "a"))
                waiter.cancel()
                await asyncio.to_thread(until, lambda: guard.having("drop"))
            await aio.lease("held-at-close", duration=600).acquire()

    asyncio.run(main())
    guard.await_drops(3)


def test_a_lease_that_is_left_to_expire_stays_registered_until_then(guard, client):
    for name, duration in ("long", 600), ("short", 2):
        with pytest.raises(KeyError), client.lease(name, duration=duration, release_on_error=False):
            raise KeyError
    until(lambda: guard.having("drop"))
    assert guard.open_ids() == {guard.having("add")[0]["add"]}


def test_a_lease_that_cannot_be_renewed_is_dropped(guard, client, cluster):
    client.lease("a", duration=2).acquire()
    with frozen(cluster, 1, 2, 3):
        until(lambda: guard.having("add") and not guard.open_ids())


def test_exclusions(guard, client, namespace):
    client.lease("lock", guarded=False).acquire()
    election = client.election("election", guarded=False)
    start_term(election)
    client.lease("reclaimed", holder="me", reclaim=True).acquire()
    client.shard_group("reclaiming", 1, holder="me", reclaim=True).next(TIMEOUT)
    client.shard_group("group", 1, guarded=False).next(TIMEOUT)
    with client.heartbeat(namespace, guarded=False), client.once("job", datetime.now(timezone.utc), guarded=False):
        pass
    assert added_names(client, guard) == []
    until(lambda: client.election("other").status().guarded)
    assert not election.status().guarded
    with pytest.raises(tenure.Misuse, match="guarded"):
        client.lease("a", guarded="no")


def test_patroni_never_registers(guard, client, cluster, namespace):
    with client_of({"hosts": list(cluster.urls), "lease_namespace": namespace}) as own:
        keys = Keys(own, "/service/db/", TIMEOUT)
        assert keys.acquire("/service/db/leader", "node", 30)
        assert keys.acquire("/service/db/members/node", "node", 30, "data", reclaim=True)
        assert added_names(client, guard) == []


def test_keeping_shards_drops_the_worker(guard, client):
    group = client.shard_group("group", 1, duration=600)
    group.next(TIMEOUT)
    group.close(keep=True)
    guard.await_drops(1)


def test_nothing_happens_without_the_variable(guard, connect, monkeypatch, caplog):
    monkeypatch.setenv("TENURE_GUARD", "")
    client = connect()
    election = client.election("a")
    start_term(election)
    assert (client._session.guard, election.status().guarded, guard.connections) == (None, False, [])
    # The guard of an earlier test may still log that it is gone.
    assert "The guard at ''" not in caplog.text


@pytest.mark.parametrize("name", ["missing", "file", "x" * 200], ids=["missing", "file", "long"])
def test_an_unusable_path_is_logged_once(path, connect, monkeypatch, warnings, name):
    if name != "missing":
        Path(path + name).touch()
    monkeypatch.setenv("TENURE_GUARD", path + name)
    client = connect()
    for _ in range(3):
        assert client.lease("a").acquire().release()
    assert len(warnings()) == 1


def test_a_late_or_restarted_guard_gets_the_open_requests(start, client, warnings):
    client.lease("released").acquire().release()
    election = client.election("a")
    start_term(election)
    assert not election.status().guarded
    first = start()
    until(lambda: election.status().guarded and first.having("add"))
    first.close()
    until(lambda: not election.status().guarded)
    second = start()
    until(lambda: election.status().guarded and second.having("add"))
    assert second.lines[0]["process"] == first.lines[0]["process"]
    assert second.lines[1:] == first.lines[1:]
    assert [line["name"] for line in second.lines[1:]] == ["a"]
    assert len(warnings()) == 2


def test_the_newest_status_counts_and_a_refusal_is_logged_once(start, client, warnings):
    refusal = b'{"guarded":false,"reason":"no\\nproof"}\n'
    guard = start(refusal * 2)
    election = client.election("a")
    start_term(election)
    until(warnings)
    assert not election.status().guarded
    junk = b'\xff\n[]\n{"guarded":0}\n' + b"[" * 4000 + b"\n" + b" " * 9000 + refusal
    guard.connections[0].sendall(b'{"guarded":true}\n' + junk + b'{"guarded":true}\n')
    until(lambda: election.status().guarded)
    guard.connections[0].sendall(refusal.replace(b"proof", b"room"))
    until(lambda: "no\\nroom" in warnings()[-1])
    assert (len(warnings()), election.status().guarded, len(guard.connections)) == (2, False, 1)


def test_a_frozen_guard_fails_no_call_and_catches_up(start, client, warnings):
    guard = start(frozen=True)
    flood(client, 5000)
    until(warnings)
    assert "stopped reading" in warnings()[0]
    assert client.lease("a").acquire().release()
    # The next attempt fails too, without another warning. After the thaw, a slow mock could cause a new outage.
    time.sleep(module.RECONNECT_DELAY + 5 * module.STALL_TIMEOUT)
    assert len(warnings()) == 1
    guard.thaw()
    until(lambda: len(guard.open_ids()) == 5000)


def test_a_burst_arrives_whole_and_the_limit_holds(guard, client, warnings):
    registrations = flood(client, module.MAX_OPEN + 2)
    until(lambda: len(guard.open_ids()) == 10_000 and client.election("other").status().guarded)
    election = client.election("over")
    stop = start_term(election)
    assert not election.status().guarded
    assert len([message for message in warnings() if "limit" in message]) == 1
    stop()
    client._session.soon(registrations[0].drop)
    start_term(election)
    until(lambda: election.status().guarded and guard.lines[-1].get("name") == "over")


def test_a_process_with_a_frozen_guard_exits(start, python):
    start(frozen=True)
    code = """
import os, signal, tenure
signal.signal(signal.SIGPIPE, signal.SIG_DFL)
client = tenure.Client(namespace=os.environ["NAMESPACE"])
for number in range(400):
    client.lease("a", holder="h" * 200).acquire().release()
client.lease("a").acquire()
"""
    assert python("-c", code).wait(3 * TIMEOUT) == 0


def test_a_forked_child_keeps_the_connection_open_and_registers_through_its_own(guard, python):
    code = """
import gc, os, signal, tenure
client = tenure.Client(namespace=os.environ["NAMESPACE"])
lease = client.lease("parent").acquire()
if os.fork():
    os._exit(0)
lease.release()
del lease
client.lease("child").acquire()
del client
gc.collect()
print(os.getpid(), flush=True)
signal.pause()
"""
    parent = python("-c", code)
    child = int(parent.stdout.readline())
    assert parent.wait(TIMEOUT) == 0
    until(lambda: len(guard.lines) == 4)
    assert sorted(line["name"] for line in guard.having("add")) == ["child", "parent"]
    assert len({line["process"] for line in guard.having("v")}) == 2
    assert not guard.ended
    os.kill(child, signal.SIGKILL)
    until(lambda: len(guard.ended) == 2)
