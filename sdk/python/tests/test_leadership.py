"""Blocks that raise with `release_on_error=False`."""

from __future__ import annotations

from datetime import datetime, timedelta, timezone

import pytest
from support import TIMEOUT

import tenure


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
