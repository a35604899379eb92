"""Holders that are asked to step down. The suite in sdk-tests has what all SDKs share."""

import asyncio
import threading
from contextlib import suppress

import pytest
from support import TIMEOUT, queue_of, until

import tenure


def test_a_yield_is_told_in_every_way_and_is_no_loss(client):
    asked, lost = threading.Event(), threading.Event()
    with client.lease("a", renew_every=0.1, limit=2, priority=-3) as lease:
        lease.on_yield(asked.set)
        lease.on_lost(lost.set)
        assert not lease.yield_requested.wait(0.01) and lease.yield_in is None is client.get("a:0").yield_in
        assert client.request_yield("a", token=lease.token, drain="10m") == lease.token
        assert asked.wait(TIMEOUT) and lease.yield_requested and lease.yield_requested.wait()
        assert 300 < lease.yield_in <= 600 and client.get("a:0").yield_in > 300 and client.get("a:0").priority == -3
        client.request_yield("a:0", drain=200)
        until(lambda: lease.yield_in <= 200)
    assert not lost.is_set()
    assert client.request_yield("a") is None and client.request_yield("b") is None


def test_a_wait_for_a_yield_ends_with_the_hold(client, pool):
    asked = threading.Event()
    with client.lease("a") as lease:
        lease.on_yield(asked.set)
        waiting = pool.submit(lease.yield_requested.wait)
    assert waiting.result(TIMEOUT) is False and not asked.is_set()


def test_a_preempted_block_keeps_its_successor_waiting_until_it_ends(client, pool):
    with pytest.raises(tenure.LeaseLost, match="PREEMPTED"):
        with client.lease("a", duration=600, renew_every=0.1, drain=0) as lease:
            waiting = pool.submit(client.lease("a", priority=1, preempt_after=0).acquire)
            assert lease.lost.wait(TIMEOUT)
            assert [waiter.priority for waiter in client.get("a", queue=True).queue] == [1]
    assert waiting.result(TIMEOUT).token > lease.token


def test_a_wrong_yield_or_successor_changes_nothing(client):
    with client.lease("a") as lease:
        pytest.raises(tenure.Misuse, client.request_yield, "a", drain=-1).match("^drain")
        pytest.raises(tenure.Misuse, lease.release, successor="x" * 257).match("^successor")
        assert pytest.raises(tenure.Refused, client.request_yield, "a", successor="x").value.reason == "NO_SUCH_WAITER"
        assert lease.valid and client.get("a").yield_in is None


def test_an_election_stops_its_work_at_a_yield_and_renews_until_it_has_ended(client, pool):
    tokens = []

    def succeed():
        with client.lease("a", holder="next") as lease:
            tokens.append(lease.token)

    def work(term):
        tokens.append(term.token)
        if len(tokens) == 1:
            pool.submit(succeed)
            until(lambda: queue_of(client, "a"))
            client.request_yield("a", successor="next")
            assert term.cancelled.wait(TIMEOUT) and term.cancel_reason == "YIELDED"
            renewed = client.get("a").renew_time
            until(lambda: client.get("a").renew_time > renewed)
            assert client.get("a", queue=True).queue[0].successor

    client.election("a", duration=600, renew_every=0.1).run_until(threading.Event(), work)
    assert tokens == sorted(set(tokens))
    assert [hold.end_reason for hold in client.history("a")] == ["RELEASED"] * 3


def test_a_yield_cancels_the_work_of_an_election_but_no_block(cluster, namespace):
    steps = []

    async def test(client):
        async def work(term):
            if not steps:
                with suppress(asyncio.CancelledError):
                    await client.request_yield("a")
                    await asyncio.Event().wait()
                steps.append((await client.get("a")).token == term.token)

        await client.election("a", duration=600, renew_every=0.1).run_until(asyncio.Event(), work)
        assert len(await client.history("a")) == 2
        async with client.lease("b", renew_every=0.1) as lease:
            await client.request_yield("b", drain=600)
            assert await lease.yield_requested.wait(TIMEOUT) and not await lease.lost.wait(0.05)
            assert await lease.release(successor="nobody")

    async def main():
        async with tenure.aio.Client(cluster.urls, namespace=namespace) as client:
            await test(client)

    asyncio.run(main())
    assert steps == [True]


def test_a_heartbeat_ignores_a_yield(client, namespace):
    with client.heartbeat("n", namespace=namespace, renew_every=0.1) as heartbeat:
        token = client.request_yield("n", drain=600)
        assert heartbeat.lease.yield_requested.wait(TIMEOUT)
        renewed = client.get("n").renew_time
        until(lambda: client.get("n").renew_time > renewed)
        assert heartbeat.lease.token == token
