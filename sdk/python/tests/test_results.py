"""The results of blocks. The suite in sdk-tests has what all SDKs share, and these tests have what is Python's own."""

import asyncio
import sys
import threading
from contextlib import suppress
from datetime import datetime, timedelta, timezone

import pytest
from support import TIMEOUT, queue_of, until

import tenure

SUCCESS = tenure.HoldResult.success()
DUE = datetime(2024, 3, 31, tzinfo=timezone.utc)


def last(client, name):
    return client.history(name)[0].result


def fail(block):
    with suppress(ArithmeticError), block:
        raise ArithmeticError


@pytest.mark.parametrize("form", ["lock", "decorator", "election", "asyncio", "exit"])
def test_each_form_of_a_block_ends_the_failures_and_stores_no_other_success(client, cluster, namespace, form):
    async def in_asyncio():
        async with tenure.aio.Client(cluster.urls, namespace=namespace) as own, own.lease("a"):
            pass

    def work():
        if form == "decorator":
            client.singleton("a")(lambda: None)()
        elif form == "election":
            client.election("a").run_until(threading.Event(), lambda _: None)
        elif form == "asyncio":
            asyncio.run(in_asyncio())
        else:
            with suppress(SystemExit), client.lease("a"):
                if form == "exit":
                    sys.exit(0)

    fail(client.lease("a"))
    work()
    assert last(client, "a") == SUCCESS and client.get("a").results.failures == 0
    work()
    assert last(client, "a") is None


def test_a_bare_release_a_stop_and_an_inner_block_end_no_failure(client):
    fail(client.lease("a"))
    client.lease("a").acquire().release()
    with client.lease("a") as lease:
        lease.release()
    for stop in KeyboardInterrupt(), SystemExit(143):
        with suppress(type(stop)), client.lease("a"):
            raise stop
    lock = client.lease("a", reentrant=True)
    with suppress(KeyboardInterrupt), lock:
        with lock:
            pass
        raise KeyboardInterrupt
    assert [hold.result for hold in client.history("a")][:-1] == [None] * 5


def test_a_waiter_hears_of_the_failure_before_its_grant(client, connect, pool):
    with suppress(ArithmeticError), client.lease("a"):
        waiting = pool.submit(connect().singleton("a", timeout=TIMEOUT)(lambda: "ran"))
        until(lambda: queue_of(client, "a"))
        raise ArithmeticError
    assert waiting.result(TIMEOUT) == "ran" and client.get("a").results.failures == 0


def test_the_result_of_the_program_stands(client):
    fail(client.lease("a"))
    with client.lease("a") as lease:
        lease.set_result(own := tenure.HoldResult.failure(3, "no rows"))
    assert last(client, "a") == own


def test_a_shard_whose_block_ends_well_has_succeeded(client):
    with client.shard_group("mail", 1) as group:
        for _ in range(12):
            # The pauses of a shard that counts as failing would add up to minutes.
            with group.next(10):
                pass
        shard = group.next(TIMEOUT)
        assert client.get("mail:0").results.last == SUCCESS
        fail(shard)
        with group.next(TIMEOUT):
            group.leave()
    assert client.get("mail:0").results.failures == 0


@pytest.mark.parametrize("at_most_once", [False, True])
def test_an_exit_with_0_is_a_success_only_for_a_run_that_is_completed(client, at_most_once):
    with suppress(SystemExit), client.once("a", DUE, at_most_once=at_most_once) as run:
        run.set_next_due(DUE + timedelta(days=1))
        sys.exit(0)
    assert last(client, "a") == (SUCCESS if at_most_once else None)
