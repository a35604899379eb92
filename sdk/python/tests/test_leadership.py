"""The end of a term, when the work fails or the program shuts down."""

from __future__ import annotations

import asyncio
import sys
from contextlib import suppress
from datetime import datetime, timedelta, timezone

import pytest
from support import TIMEOUT

import tenure


def lose(client: tenure.Client, lease: tenure.Lease) -> None:
    client.revoke(lease.name)
    with pytest.raises(tenure.LeaseLost):
        lease.publish("")


def test_a_block_that_raises_can_leave_its_lease_to_expire(client: tenure.Client) -> None:
    with tenure.Client(client.urls, namespace=client.namespace) as own:
        lock = own.lease("a", duration=600, release_on_error=False, timeout=TIMEOUT)
        with lock:
            pass
        with pytest.raises(KeyError), lock as lease:
            raise KeyError
    assert lease.lost_reason == "WORK_FAILED"
    assert (client.get("a").held, client.get("a").token) == (True, lease.token)


def test_a_final_run_that_expires_still_names_the_next(client: tenure.Client) -> None:
    due = datetime.now(timezone.utc).replace(microsecond=0)
    once = client.once("a", due=due, duration=600, at_most_once=True, release_on_error=False)
    with pytest.raises(KeyError), once as run:
        run.set_next_due(due + timedelta(days=1))
        raise KeyError
    assert (client.get("a").held, client.get("a").next_due_time) == (True, due + timedelta(days=1))


@pytest.mark.parametrize("error", [None, KeyError])
def test_a_loss_can_end_the_candidate(client: tenure.Client, error: type[Exception] | None) -> None:
    def work(lease: tenure.Lease) -> None:
        lose(client, lease)
        if error:
            raise error

    with pytest.raises(error or tenure.LeaseLost):
        client.election("a").run(work, campaign_again=False)


def test_a_cleanup_that_meets_the_loss_does_not_swallow_an_exit(client: tenure.Client) -> None:
    def work(lease: tenure.Lease) -> None:
        assert len(client.history("a")) == 1, "the candidate leads again"
        lose(client, lease)
        try:
            sys.exit(0)
        finally:
            lease.publish("stopped")

    with pytest.raises(SystemExit):
        client.election("a").run(work)


def test_work_that_catches_a_cancellation_after_a_loss_does_not_lead_again(client: tenure.Client) -> None:
    counts_cancellations = sys.version_info >= (3, 11)

    async def work(lease: tenure.aio.Lease) -> None:
        assert len(client.history("a")) == 1, "the candidate leads again"
        client.revoke("a")
        with suppress(asyncio.CancelledError):
            await asyncio.sleep(TIMEOUT)
        asyncio.current_task().cancel()
        with suppress(asyncio.CancelledError):
            await asyncio.sleep(TIMEOUT)

    async def main() -> None:
        async with tenure.aio.Client(client.urls, namespace=client.namespace) as own:
            await own.election("a").run(work, **({} if counts_cancellations else {"campaign_again": False}))

    with pytest.raises(asyncio.CancelledError if counts_cancellations else tenure.LeaseLost):
        asyncio.run(main())
