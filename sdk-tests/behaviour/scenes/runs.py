"""Runs of a job, each of which has a due time and is completed once.

- `once`: A run has its due time without the fraction of a second, and stays held after `complete`. That due time and
  earlier ones then give no run. A call stands by while another holds the lease: it gets the run after a release, and
  none after a completion. The end of its wait is a failure.
- `once-block`: The block form completes and releases after work that ends normally, and does not complete after work
  that fails. With `at_most_once` the run is done before the program gets it. `complete` fails after a revocation,
  and the run is then lost and not done.
- `once-refused`: A due time that is an hour ahead is refused: `due`. Without a replica, every SDK names a `limit`.
"""

from __future__ import annotations

import time

from waiting import until

from ..checks import expect, expect_equal, expect_named
from ..driver import Json
from ..rival import SOON, expect_free, expect_queue
from ..stage import LONG_MS, Stage, scene
from ..world import Replica

NEW_YEAR_MS = 1_704_067_200_000
HOUR_MS = 3_600_000


def due(second: int) -> Json:
    """Returns the fields of a run in the first minute of 2024. The SDK must cut the fraction off."""
    return {"due_ms": NEW_YEAR_MS + second * 1000 + 750, "holder": "web-1", "duration_ms": LONG_MS}


def failing(second: int) -> Json:
    """Returns the fields of a run whose work fails. Its lease is left to expire, so it is short."""
    return {**due(second), "fail": True, "duration_ms": 5000}


def text(second: int) -> str:
    """Returns that due time as the HTTP API writes it."""
    return f"2024-01-01T00:00:{second:02}Z"


def expect_done(replica: Replica, name: str, second: int | None) -> None:
    """Fails unless this is the newest due time that was completed."""
    expect_equal(replica.lease(name).get("doneUntil"), None if second is None else text(second), "done_until")


@scene("once")
def run_is_made_once_and_others_stand_by(stage: Stage) -> None:
    replica, name = stage.world.plain, stage.lease_name()
    driver = stage.connected(stage.direct(replica))
    token = driver.must("once", name=name, **due(10))["token"]
    lease = replica.lease(name)
    expect_equal((int(lease["token"]), lease.get("dueTime")), (token, text(10)), "the token and the due time")
    expect_done(replica, name, None)
    standby = stage.rival(name, "standby", dueTime=text(10))
    for _ in range(2):
        driver.must("complete", name=name)
    expect_done(replica, name, 10)
    until(lambda: standby.end_reason == "ALREADY_DONE", "the standby has heard of the completion", SOON)
    expect(driver.must("held", name=name)["held"], "the completion has ended the hold")
    driver.must("release", name=name)
    for second in 10, 9:
        expect_equal(driver.must("once", name=name, **due(second)).get("token"), None, "the token of a done run")

    earlier = stage.rival(name, "failing", dueTime=text(11))
    driver.must_fail("once", name=name, wait_ms=200, **due(11))
    expect_queue(replica, name)
    driver.send("once", name=name, **due(11))
    expect_queue(replica, name, "web-1")
    earlier.release()
    expect((driver.success("once").get("token") or 0) > earlier.token, "the standby has not taken the run over")
    driver.must("release", name=name)
    expect_done(replica, name, 10)

    working = stage.rival(name, "working", dueTime=text(11))
    driver.send("once", name=name, **due(11))
    expect_queue(replica, name, "web-1")
    working.complete()
    expect_equal(driver.success("once").get("token"), None, "the token of a run that another has completed")


@scene("once-block")
def only_work_that_ends_normally_completes_its_run(stage: Stage) -> None:
    replica, name = stage.world.plain, stage.lease_name()
    driver = stage.connected(stage.direct(replica))
    steps: list[tuple[Json, bool, int | None]] = [
        (failing(1), True, None),
        ({**due(1), "fail": False}, True, 1),
        ({**due(1), "fail": False}, False, 1),
        ({**failing(2), "at_most_once": True}, True, 2),
        ({**due(2), "fail": False, "at_most_once": True}, False, 2),
        ({**due(3), "fail": False, "at_most_once": True}, True, 3),
    ]
    for fields, runs, done in steps:
        expect_equal(driver.must("run_once", name=name, **fields)["ran"], runs, f"ran with {fields}")
        expect_free(replica, name)
        expect_done(replica, name, done)
    driver.must("once", name=name, at_most_once=True, **due(4))
    expect_done(replica, name, 4)
    expect(driver.must("held", name=name)["held"], "a run with at_most_once is not held")
    driver.must("release", name=name)

    token = driver.must("once", name=name, **due(5))["token"]
    replica.post(f"namespaces/default/leases/{name}/revoke", {"token": token})
    driver.must_fail("complete", name=name)
    expect(driver.must("lost", name=name, wait_ms=SOON * 1000)["lost"], "the run is not lost after HOLD_ENDED")
    expect_done(replica, name, 4)


@scene("once-refused")
def call_fails_clearly_and_holds_nothing(stage: Stage) -> None:
    replica, name = stage.world.plain, stage.lease_name()
    # Nothing listens at this address, so only the SDK itself can name an option.
    driver = stage.connected(stage.url(stage.relay().host), timeout_ms=1000)
    expect_named(driver.must_fail("once", name=name, limit=2, **due(1)), "limit")

    # The call has more time than its answer, so it fails only if the SDK does not try again.
    driver.must("connect", urls=[stage.direct(replica)], timeout_ms=LONG_MS)
    expect_named(driver.must_fail("once", name=name, due_ms=int(time.time()) * 1000 + HOUR_MS), "due")
    expect(not replica.lease(name), "a call with a wrong due time has made the lease")
