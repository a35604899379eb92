"""Shard groups. The suite in sdk-tests has what all SDKs share, and these tests have what is Python's own."""

import asyncio
import threading

import pytest
from support import TIMEOUT, queue_of, until

import tenure


def held(client, name):
    return {lease.number: lease.token for lease in client.list(subleases_of=name) if lease.held}


def test_many_shards_outlast_the_raft_leader_and_are_released_by_the_block(client, cluster):
    started = {}
    with client.shard_group("mail", 1024, duration=120) as group:
        for shard in group:
            started[shard.number] = shard
            if len(started) == 1024:
                break
        tokens = {number: shard.token for number, shard in started.items()}
        assert client.get("mail").shards == 1024 and held(client, "mail") == tokens
        cluster.replace_raft_leader()
        until(lambda: queue_of(client, "mail") == [group.holder])
        assert held(client, "mail") == tokens and all(shard.valid for shard in started.values())
        started.pop(7).release()
        assert group.next(TIMEOUT).number == 7
    assert {shard.lost_reason for shard in started.values()} == {"CLOSED"}
    assert not client.get("mail").held


def test_the_close_of_a_client_ends_the_iteration_and_frees_the_group(client, connect, pool):
    worker = connect()
    group = worker.shard_group("mail", 2, duration=120)
    taken = [group.next(TIMEOUT), group.next(TIMEOUT)]
    rest = pool.submit(list, group)
    worker.close()
    assert rest.result(TIMEOUT) == [] and not any(shard.valid for shard in taken)
    assert not client.get("mail").held
    group.close()


def test_a_consumer_does_not_release_a_shard_that_is_kept(client):
    with client.shard_group("mail", 1, duration=120) as group:
        shard, told = group.next(TIMEOUT), threading.Event()
        shard.on_lost(told.set)
        with pytest.raises(tenure.LeaseLost, match="CLOSED"), shard:
            group.close(keep=True)
    assert told.wait(TIMEOUT) and not shard.yield_requested
    assert held(client, "mail") == {0: shard.token}


def test_tasks_drain_their_shards_and_a_cancelled_wait_loses_none(cluster, namespace, client):
    async def consume(shard):
        async with shard:
            assert await shard.yield_requested.wait(TIMEOUT)
        return shard.number

    async def main():
        async with tenure.aio.Client(cluster.urls, namespace=namespace) as worker:
            async with worker.shard_group("mail", 3) as group:
                waiting = asyncio.create_task(group.next())
                await asyncio.sleep(0)
                waiting.cancel()
                consumers = []
                async for shard in group:
                    consumers.append(asyncio.create_task(consume(shard)))
                    if len(consumers) == 3:
                        with pytest.raises(tenure.Refused, match="SHARDS_MISMATCH"):
                            await worker.shard_group("mail", 4)
                        await group.leave()
                return await asyncio.gather(*consumers)

    assert sorted(asyncio.run(main())) == [0, 1, 2]
    assert not client.get("mail").held


@pytest.mark.parametrize(
    "wrong", [{"count": True}, {"count": 2.0}, {"preempt_after": 0}, {"shared": True}, {"on_queued": print}]
)
def test_what_a_worker_cannot_have_is_refused_by_name(wrong):
    with pytest.raises(tenure.Misuse, match=next(iter(wrong))):
        tenure.aio.Client().shard_group("mail", **{"count": 2, **wrong})
