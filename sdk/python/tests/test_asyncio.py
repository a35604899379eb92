"""The classes for asyncio."""

import asyncio
import inspect
import time

import pytest
from support import follower_first, frozen, until

import tenure


@pytest.fixture
def run(cluster, namespace):
    async def main(test, urls):
        async with tenure.aio.Client(urls, namespace=namespace, discovery=False) as client:
            await test(client)

    return lambda test, urls=cluster.urls: asyncio.run(main(test, urls))


@pytest.mark.parametrize("name", tenure.aio.__all__)
def test_each_class_has_the_methods_of_its_twin(name):
    def methods(module):
        found = inspect.getmembers(getattr(module, name), inspect.isfunction)
        return {key: list(inspect.signature(method).parameters) for key, method in found if key[0] != "_"}

    # Work on a thread can simply block.
    only_asyncio = {"to_thread": ["self", "step", "args", "kwargs"]} if name == "Term" else {}
    assert methods(tenure.aio) == {**methods(tenure), **only_asyncio}


def test_a_block_is_cancelled_before_the_next_holder_begins(run, cluster, connect, pool):
    node, urls = follower_first(cluster)

    async def test(client):
        with pytest.raises(tenure.LeaseLost, match="NOT_RENEWED"):
            async with client.lease("a", duration=3, stop_before=1):
                with frozen(cluster, node):
                    await asyncio.wrap_future(pool.submit(connect(urls[1:]).lease("a").acquire))
                pytest.fail("the block has seen the next holder")

    run(test, urls[0])


def test_a_loss_can_end_a_block_quietly(run):
    async def test(client):
        async with client.lease("a", renew_every=0.1, raise_on_loss=False) as lease:
            await client.revoke("a")
            await asyncio.Event().wait()
        assert await lease.lost.wait()

    run(test)


def test_a_cancellation_at_any_moment_leaves_nothing_held(run, connect):
    async def test(client):
        async def hold(name):
            async with client.lease(name, duration=600):
                await asyncio.Event().wait()

        for step in range(40):
            task = asyncio.create_task(hold(f"a{step}"))
            await asyncio.sleep(step % 2 * step / 2000)
            # A blocked loop lets a grant arrive that the task never takes.
            time.sleep(step / 4000)
            task.cancel()
            with pytest.raises(asyncio.CancelledError):
                await task
        observer = connect()
        until(lambda: not any(lease.held for lease in observer.list()))

    run(test)


def test_many_leases_outlive_a_blocked_event_loop(run):
    async def test(client):
        leases = await asyncio.gather(*(client.lease(f"a{n}", duration=4).acquire() for n in range(50)))
        time.sleep(4.5)
        assert all(await asyncio.gather(*(lease.release() for lease in leases)))

    run(test)


def test_the_recipes_work_with_await(run):
    async def test(client):
        election = client.election("a", data="old")

        @client.singleton("b")
        async def work(term):
            assert (await changes.next()).data == b"old" and await work(term) is None
            await term.publish("new")
            assert await changes.next() == await election.leader() == tenure.Leader(term.holder, b"new", term.token)
            assert tenure.current_lease().name == "b" and not await term.lost.wait(0)

        async with election.observe() as changes:
            assert await changes.next() is None
            with pytest.raises(asyncio.TimeoutError):
                await asyncio.wait_for(changes.next(), 0.05)
            await election.run_until(asyncio.Event(), work)
            assert await changes.next() is None
        async with client.members("g").member("m"), client.members("g").watch() as views:
            async for view in views:
                assert view == {"m": b""}
                views.close()

    run(test)


def test_a_client_and_its_lease_outlive_an_event_loop(cluster, namespace):
    client = tenure.aio.Client(cluster.urls, namespace=namespace)
    for _ in range(4):
        lease = asyncio.run(client.lease("a").acquire())
        assert asyncio.run(lease.release())
    asyncio.run(client.close())
