"""Runs with a due time. The suite in sdk-tests has what all SDKs share, and these tests have what is Python's own."""

import asyncio
from datetime import date, datetime, timedelta, timezone

import pytest
from support import TIMEOUT, until

import tenure

DUE = datetime(2024, 3, 31, 3, 30, tzinfo=timezone(timedelta(hours=2)))
LATER = DUE + timedelta(days=1)


def test_reads_show_the_due_times_of_a_run_and_its_standby(client, pool):
    with client.once("report", due=DUE.replace(microsecond=999_999)) as run:
        assert (run.due_time, run.previous_due_time) == (DUE, None)
        standby = pool.submit(client.once("report", due=DUE).acquire)
        [waiter] = until(lambda: client.get("report", queue=True).queue)
        assert waiter.due_time == client.get("report").due_time == DUE
        with pytest.raises(tenure.NotAcquired):
            client.once("report", due=DUE, timeout=0).acquire()
    assert standby.result(TIMEOUT) is None and client.get("report").done_until == DUE
    with pytest.raises(ArithmeticError), client.once("report", due=LATER) as run:
        assert run.previous_due_time == DUE
        raise ArithmeticError
    assert [(hold.due_time, hold.done) for hold in client.history("report")] == [(LATER, False), (DUE, True)]


def test_a_block_that_gives_its_run_up_or_loses_it_completes_nothing(client):
    with client.once("report", due=DUE) as run:
        run.release()
    with pytest.raises(tenure.LeaseLost, match="REVOKED"), client.once("report", due=DUE):
        client.revoke("report")
    # The cluster would still accept the completion of a preempted hold, but its work may have stopped early.
    with pytest.raises(tenure.LeaseLost), client.once("report", due=DUE, duration=6, renew_every=0.1) as run:
        client.request_yield("report", drain=0)
        assert run.lost.wait(TIMEOUT)
    assert client.get("report").done_until is None


def test_a_task_completes_its_run_unless_it_is_cancelled(cluster, namespace):
    async def main():
        async with tenure.aio.Client(cluster.urls, namespace=namespace) as client:
            begun = asyncio.Event()

            async def report(seconds):
                async with client.once("report", due=DUE) as run:
                    begun.set()
                    await asyncio.sleep(seconds)
                    return run and run.due_time

            first = asyncio.create_task(report(3600))
            await begun.wait()
            standbys = asyncio.gather(report(0), report(0))
            first.cancel()
            assert set(await standbys) == {DUE, None}
            with pytest.raises(tenure.LeaseLost, match="REVOKED"):
                async with client.once("report", due=LATER):
                    await client.revoke("report")
            assert (await client.get("report")).done_until == DUE

    asyncio.run(main())


@pytest.mark.parametrize("due", [DUE.replace(tzinfo=None), date(2024, 3, 31), 1_711_848_600, DUE.replace(year=1969)])
def test_what_names_no_moment_is_refused(due):
    with pytest.raises(tenure.Misuse, match="^due"):
        tenure.Client().once("report", due=due)
