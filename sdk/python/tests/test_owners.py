"""Locks that several threads share, that one enters twice, and that are still held when a program ends."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest
from support import TIMEOUT, until

import tenure


@pytest.fixture
def other():
    """Returns a function that calls another on one other thread."""
    with ThreadPoolExecutor(1) as pool:
        yield lambda function, *args: pool.submit(function, *args).result(TIMEOUT)


def test_another_thread_may_release_for_the_holder(client, other):
    lock, told = client.lease("a"), threading.Event()
    with pytest.raises(tenure.Misuse):
        other(lock.release)
    lease = lock.acquire()
    lease.on_lost(told.set)
    assert other(lock.release)
    assert not client.get("a").held and not told.is_set()


def test_a_block_may_release_through_another_thread_or_task(cluster, namespace, client, other):
    async def main():
        async with tenure.aio.Client(cluster.urls, namespace=namespace) as client:
            lock = client.lease("b")
            async with await lock.acquire():
                return await asyncio.shield(lock.release())

    lock = client.lease("a")
    with lock.acquire():
        assert other(lock.release) and not client.get("a").held
    assert asyncio.run(main())


def test_a_denied_thread_cannot_release_the_lease_of_a_block(client, other):
    lock = client.lease("a")
    with lock.acquire() as lease:
        assert other(lock.acquire, False) is None
        with pytest.raises(tenure.Misuse, match="block of another"):
            other(lock.release)
        assert lease.valid and client.get("a").held


@pytest.mark.parametrize("way", ["acquire", "__enter__"])
def test_a_release_after_a_denial_is_a_loss_for_the_holder(client, other, caplog, way):
    lock, held_when_told = client.lease("a", stop_before=3, timeout=0), []
    lease = lock.acquire()
    lease.on_lost(lambda: held_when_told.append(client.get("a").held))
    with suppress(tenure.NotAcquired):
        assert other(getattr(lock, way)) is None
    other(lock.release)
    assert held_when_told == [True] and not client.get("a").held
    assert "whose acquire has failed" in caplog.text


@pytest.mark.frameworks
def test_a_denied_thread_does_not_release_the_block_of_a_tooz_lock(cluster, namespace, other):
    from tooz import coordination

    coordinator = coordination.get_coordinator(
        f"{cluster.urls[0].replace('http', 'tenure')}/{namespace}?timeout=1m", b"a"
    )
    coordinator.start()
    with coordinator.get_lock(b"a") as lock:
        assert not other(lock.acquire, False) and not other(lock.release)
        assert lock.is_still_owner() and lock.lease.remaining() > 30
    assert other(lock.acquire, False)
    coordinator.stop()


def test_a_thread_that_waits_for_itself_is_warned(client, connect, other, caplog):
    with client.lease("a"):
        assert other(client.lease("a", timeout=0.1).acquire) is None
        assert client.lease("a").acquire(blocking=False) is None
        assert "holds itself" not in caplog.text
        assert connect().lease("a").acquire(timeout=0.1) is None
    assert "holds itself" in caplog.text and "reentrant=True" in caplog.text


def test_a_reentrant_lock_is_held_until_it_is_left_as_often(client, other):
    lock = client.lease("a", reentrant=True)
    outer = lock.acquire()
    with client.lease("a", reentrant=True) as inner, lock, lock.acquire():
        assert inner.token == outer.token
        assert other(lock.acquire, False) is None
    assert lock.acquire().token == outer.token
    with pytest.raises(tenure.Misuse):
        other(lock.release)
    assert lock.release() and outer.valid and client.get("a").held
    assert lock.release() and not client.get("a").held
    with pytest.raises(tenure.Misuse):
        lock.release()
    assert lock.acquire().token > outer.token


def test_a_reentrant_lock_is_not_entered_again_after_a_loss(client):
    lock = client.lease("a", reentrant=True, renew_every=0.1, raise_on_loss=False)
    with lock as lease:
        client.revoke("a")
        assert lease.lost.wait(TIMEOUT)
        with pytest.raises(tenure.LeaseLost, match="REVOKED"):
            lock.acquire()
    assert lock.acquire().valid


def test_a_reentrant_lock_belongs_to_one_task(cluster, namespace):
    async def main():
        async with tenure.aio.Client(cluster.urls, namespace=namespace) as client:
            lock = client.lease("a", reentrant=True, renew_every=0.1)
            with pytest.raises(tenure.LeaseLost):
                async with lock as outer, lock as inner:
                    assert inner.token == outer.token
                    assert await asyncio.create_task(lock.acquire(blocking=False)) is None
                    await client.revoke("a")
                    await asyncio.sleep(TIMEOUT)

    asyncio.run(main())


@pytest.mark.parametrize("option, state", [("", "HELD"), ("release_at_exit=True", "FREE")])
def test_a_program_that_ends_releases_only_if_it_asks_for_that(python, client, namespace, option, state):
    code = f"""if True:
        import tenure
        client = tenure.Client(namespace={namespace!r}, {option})
        client.lease("a", duration=600).acquire()
        client.heartbeat("b", namespace={namespace!r}, duration=600).start()
    """
    assert python("-c", code).wait(TIMEOUT) == 0
    assert [lease.state for lease in client.list()] == [state, state]


def test_a_daemon_thread_is_told_before_the_release_at_exit(python, client, namespace):
    code = f"""if True:
        import threading, tenure
        lease = tenure.Client(namespace={namespace!r}, release_at_exit=True).lease("a", duration=600, stop_before=3)
        lease = lease.acquire()
        def work():
            lease.lost.wait()
            print(lease.lost_reason, tenure.Client(namespace={namespace!r}).get("a").state, flush=True)
        threading.Thread(target=work, daemon=True).start()
    """
    assert python("-c", code).stdout.read() == "CLOSED HELD\n"
    until(lambda: client.get("a").state == "FREE")
