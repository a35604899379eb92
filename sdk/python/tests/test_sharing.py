"""Semaphores, readers and writers, and several leases at once.

The first two groups follow the ideas of the core test cases of DistributedLock (github.com/madelson/DistributedLock).
"""

import asyncio
import os
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from support import TIMEOUT, queue_of, until

import tenure


def test_a_sublease_shows_its_limit_and_weight(client):
    with client.watch(subleases_of="a") as events:
        leases = [client.lease("a", limit=23, weight=2).acquire(), client.lease("a", limit=5).acquire()]
        acquired = (event.lease for event in events if event.type == "ACQUIRED")
        assert [next(acquired).name for _ in leases] == ["a:0", "a:1"]
    assert [(lease.name, lease.number) for lease in leases] == [("a", 0), ("a", 1)]
    shown = [(it.number, it.limit, it.weight, it.token) for it in client.list(subleases_of="a")]
    assert shown == [(0, 23, 2, leases[0].token), (1, 5, 1, leases[1].token)]
    [parent] = client.list()
    assert (parent.holder, parent.subleases, parent.number, parent.weight) == ("tenure.dev/shared", 2, None, None)


def test_threads_use_all_of_a_limit_and_never_more(client):
    lock, working, counts, full = client.lease("a", limit=3), set(), set(), threading.Event()

    def work(_):
        with lock as lease:
            assert lease.number not in working
            working.add(lease.number)
            counts.add(count := len(working))
            if count == 3:
                full.set()
            assert full.wait(TIMEOUT)
            time.sleep(0.002)
            working.remove(lease.number)
            return lease.number

    with ThreadPoolExecutor(10) as pool:
        assert set(pool.map(work, range(100))) == {0, 1, 2}
    assert max(counts) == 3


def test_a_drained_semaphore_grants_again_after_a_release(client):
    lock, other = client.lease("a", limit=4), client.lease("a", limit=4)
    leases = [lock.acquire() for _ in range(4)]
    assert other.acquire(blocking=False) is None and lock.acquire(blocking=False) is None
    assert leases[3].release()
    with other as lease:
        assert lease.number == 3
    assert all(lock.release() for _ in range(3)) and not client.get("a").held
    pytest.raises(tenure.Misuse, lock.release)


def test_the_largest_limit_and_the_longest_name_have_many_holders(client):
    lock = client.lease("o" * 253, limit=2**32 - 1, duration=600)
    assert [lock.acquire().number for _ in range(100)] == list(range(100))
    assert client.get("o" * 253 + ":99").held
    assert all(lock.release() for _ in range(100))


def test_tasks_use_all_of_a_limit_and_never_more(cluster, namespace):
    working, counts = set(), set()

    async def work(client, full):
        async with client.lease("a", limit=10) as lease:
            working.add(lease.token)
            counts.add(len(working))
            if len(working) == 10:
                full.set()
            await full.wait()
            await asyncio.sleep(0.01)
            working.remove(lease.token)

    async def main():
        async with tenure.aio.Client(cluster.urls, namespace=namespace) as client:
            full = asyncio.Event()
            await asyncio.wait_for(asyncio.gather(*(work(client, full) for _ in range(50))), TIMEOUT)

    asyncio.run(main())
    assert max(counts) == 10


def test_a_lease_has_many_readers_or_one_writer(client, pool):
    read, write = client.lease("a", shared=True), client.lease("a")
    readers = [read.acquire(blocking=False) for _ in range(2)]
    assert write.acquire(blocking=False) is None
    writing = pool.submit(write.acquire)
    until(lambda: client.get("a").waiters)
    assert readers[0].release() and client.get("a").waiters == 1
    assert readers[1].release()
    with writing.result(TIMEOUT) as writer:
        assert writer.number is None and writer.token > readers[1].token
        assert write.acquire(blocking=False) is None and read.acquire(blocking=False) is None
    assert write.acquire(blocking=False)


def test_a_waiting_writer_keeps_new_readers_out(client, pool):
    read = client.lease("a", shared=True, holder="reader")
    with read:
        writing = pool.submit(client.lease("a", holder="writer").acquire)
        until(lambda: client.get("a").waiters)
        assert read.acquire(blocking=False) is None
        reading = pool.submit(read.acquire)
        until(lambda: queue_of(client, "a") == ["writer", "reader"])
        assert [(it.limit, it.weight) for it in client.get("a", queue=True).queue] == [(None, None), (None, 1)]
    assert writing.result(TIMEOUT).release() and reading.result(TIMEOUT).number == 0


@pytest.mark.parametrize(
    ("option", "options"),
    [
        *(("limit", {"limit": value}) for value in (0, -1, 2**32, 1.5, True, "2")),
        *(("weight", {"limit": 2, "weight": value}) for value in (0, 3, 1.0)),
        ("shared", {"shared": 2}),
        *(("priority", {"priority": value}) for value in (2**63, 0.5, "high")),
        *((option, {option: value}) for option in ("drain", "preempt_after") for value in (-2, "25h", True)),
        ("timeout", {"shared": True, "timeout": "soon"}),
    ],
)
def test_a_wrong_argument_is_refused_by_its_name(client, option, options):
    with pytest.raises(tenure.Misuse, match=f"^{option}"):
        client.lease("a", **options)


def test_what_has_one_holder_refuses_a_share(client):
    for make in client.election, client.heartbeat, lambda name, **options: client.shard_group(name, 2, **options):
        pytest.raises(tenure.Misuse, make, "a", limit=2).match("leave limit out")
        pytest.raises(tenure.Misuse, make, "a", shared=True).match("leave shared out")


def test_a_sublease_is_renewed_and_lost_by_itself(client):
    lock = client.lease("a", limit=2, renew_every=0.1)
    first, second = lock.acquire(), lock.acquire()
    second.publish("new")
    pytest.raises(tenure.Refused, client.revoke, "a").match("LEASE_IS_SHARED")
    assert client.revoke("a:0") == first.token
    assert first.lost.wait(TIMEOUT) and first.lost_reason == "REVOKED"
    assert client.get("a:1").data == b"new" and second.release()


def test_a_reentrant_reader_does_not_become_a_writer(client, caplog):
    read = client.lease("a", shared=True, reentrant=True)
    with read as outer, read as inner:
        assert inner.token == outer.token
        pytest.raises(tenure.Misuse, client.lease("a", reentrant=True).acquire).match("shared")
        with client.lease("a", shared=True) as other:
            assert other.number == 1
    assert "holds itself" not in caplog.text and not client.get("a").held


@pytest.mark.frameworks
def test_a_tooz_reader_enters_again_before_a_writer_and_can_be_broken(cluster, namespace, client, pool):
    from tooz import coordination

    coordinator = coordination.get_coordinator(f"{cluster.urls[0].replace('http', 'tenure')}/{namespace}", b"a")
    coordinator.start()
    first, second, writer = (coordinator.get_lock(b"a") for _ in range(3))
    assert first.acquire(shared=True) and second.acquire(shared=True)
    writing = pool.submit(writer.acquire)
    until(lambda: client.get("tooz.lock.a").waiters)
    assert first.acquire(blocking=False, shared=True) and first.release()
    assert first.is_still_owner() and second.is_still_owner()
    assert writer.break_() and writing.result(TIMEOUT)
    assert not first.is_still_owner() and not second.is_still_owner()
    coordinator.stop()


def test_random_sets_of_leases_exclude_each_other_without_a_deadlock(client, pool):
    seed, in_use = int(os.environ.get("TENURE_TEST_SEED") or 0), set()
    print("seed", seed)

    def work(number):
        names = random.Random(seed + number).sample("abcdefgh", 3)
        locks = [client.lease(name) for name in names]
        assert [lease.name for lease in client.acquire_all(locks, TIMEOUT)] == names
        assert in_use.isdisjoint(names)
        in_use.update(names)
        time.sleep(0.002)
        in_use.difference_update(names)
        return all(lock.release() for lock in locks)

    assert all(pool.map(work, range(40)))


def test_acquire_all_has_released_when_it_fails(client, connect):
    first, second = client.lease("a"), client.lease("b")
    for wrong in [], [first, first], ["a"], [connect().lease("a")], [client.lease("a", reentrant=True)]:
        pytest.raises(tenure.Misuse, client.acquire_all, wrong)
    assert client.list() == []
    pytest.raises(tenure.Misuse, client.acquire_all, [client.lease("z_z"), first]).match("name")
    assert not client.get("a").held
    connect().lease("b").acquire()
    assert client.acquire_all([second, first], "100ms") is None
    assert not client.get("a").held and not client.get("b").waiters


def test_acquire_all_begins_again_after_a_loss(client, pool):
    with client.lease("b"):
        taking = pool.submit(client.acquire_all, [client.lease(name, renew_every=0.1) for name in "ab"])
        until(lambda: client.get("b").waiters)
        revoked = client.revoke("a")
        until(lambda: client.get("a").token > revoked)
    assert all(lease.token > revoked and lease.release() for lease in taking.result(TIMEOUT))


def test_a_cancelled_acquire_all_leaves_no_hold_and_no_waiter(cluster, namespace, client):
    async def main():
        async with tenure.aio.Client(cluster.urls, namespace=namespace) as own:
            for step in range(20):
                locks = [own.lease(name, duration=600) for name in (f"a{step}", f"b{step}", "c")]
                task = asyncio.create_task(own.acquire_all(locks))
                await asyncio.sleep(step / 500)
                task.cancel()
                with pytest.raises(asyncio.CancelledError):
                    await task
            until(lambda: [(it.name, it.waiters) for it in client.list() if it.held] == [("c", 0)])
            assert [lease.name for lease in await own.acquire_all([own.lease("e"), own.lease("d")])] == ["e", "d"]

    with client.lease("c"):
        asyncio.run(main())
