"""Every write is safe to repeat.

- `duplicated`: A proxy sends a write twice, and returns the response to the copy. The copy arrives when the lease has
  its next holder, and leaves that one alone. The call reports the success of the first.
- `unanswered`: A write whose response does not arrive is sent again, with the same result.
"""

from __future__ import annotations

from collections.abc import Callable

from waiting import until

from ..checks import expect, expect_equal
from ..driver import Driver
from ..rival import SOON
from ..stage import LONG_MS, Stage, scene


def _begin_write(stage: Stage, driver: Driver, write: str) -> Callable[[], None]:
    """Sends a write, and returns once its lease has the next holder. Returns the check of the end of the call."""
    replica, name = stage.world.plain, stage.lease_name()
    first, second = stage.rival(name, "first"), stage.rival(name, "second")
    if write == "yield":
        driver.send("yield", name=name, successor="second")
        first.expect_yielding()
        first.release()
    else:
        driver.send("revoke", name=name, token=0, holder_is_dead=True)
    until(lambda: second.token, "the write has handed the lease over", SOON)

    def check() -> None:
        answer, lease = driver.success(write), replica.lease(name)
        expect(answer.get("revoked", True), "the call reports that it has revoked nothing")
        expect_equal((lease.get("holder"), lease.get("yieldIn")), ("second", None), "the holder and its time to yield")

    return check


@scene("duplicated", ["yield", "revoke"])
def copy_of_a_proxy_changes_nothing(stage: Stage, write: str) -> None:
    back = stage.relay(stage.world.plain)
    driver = stage.connected(stage.url(stage.duplicating_relay(back, stage.world.plain).host))
    driver.must("leader", name=stage.lease_name())
    with back.delaying_requests():
        check = _begin_write(stage, driver, write)
    check()


@scene("duplicated")
def copy_of_a_release_is_no_loss(stage: Stage) -> None:
    replica, name = stage.world.plain, stage.lease_name()
    back = stage.relay(replica)
    driver = stage.connected(stage.url(stage.duplicating_relay(back, replica).host))
    driver.must("acquire", name=name, duration_ms=LONG_MS)
    rival = stage.rival(name, "next")
    with back.delaying_requests():
        driver.send("release", name=name)
        rival.expect_granted()
    driver.success("release")


@scene("unanswered", ["yield", "revoke"])
def retry_changes_nothing(stage: Stage, write: str) -> None:
    relays = stage.relays(2)
    driver = stage.connected(*(stage.url(relay.host) for relay in relays))
    driver.must("leader", name=stage.lease_name())
    for relay in relays:
        relay.delay_answers(LONG_MS / 1000)
    check = _begin_write(stage, driver, write)
    for relay in relays:
        relay.delay_answers(0)
    check()
