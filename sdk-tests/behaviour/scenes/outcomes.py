"""Every call ends, and its error says what may have changed.

- `late-claim`: If every response takes more than half of the duration, an acquire ends, and leaves the lease free.
- `doubt`: A rejection after an attempt without a response is an unknown outcome that keeps the reason. An acquire first
  releases its request id, and reports the rejection itself only if that release has barred the request.
- `late-write`: A yield that names a successor is not retried after a silence, because a late copy would replace a newer
  successor. It waits for a late response, and gets past a broken connection and a replica that was frozen before.
"""

from __future__ import annotations

import subprocess
import threading
import time

from cluster import BIN_DIR
from waiting import until

from ..checks import expect, expect_equal
from ..driver import Driver
from ..link import Link
from ..relay import Relay
from ..renewals import Renewals, freezing
from ..rival import SOON, expect_free
from ..stage import LONG_MS, Stage, scene

MARK = "marked-holder"


class MarkedRequests:
    """Counts the requests that contain `MARK`. The first is lost, and those after the second wait for `proceed`."""

    def __init__(self, relays: list[Relay]) -> None:
        self.count = 0
        self.proceed = threading.Event()
        for relay in relays:
            relay.listeners.append(self._see)

    def _see(self, _: Relay, link: Link, data: bytes) -> None:
        if MARK.encode() in data:
            self.count += 1
            if self.count == 1:
                link.is_black_hole = True
            elif self.count > 2:
                self.proceed.wait(LONG_MS / 1000)


def _connected(stage: Stage, relays: list[Relay], **options: object) -> Driver:
    return stage.connected(*(stage.url(relay.host) for relay in relays), **options)


def _expect_outcome(error: str, *, is_unknown: bool, reason: str = "") -> None:
    letters = error.replace("_", "").lower()
    expect(("outcomeunknown" in letters) == is_unknown, f"the outcome should be unknown: {is_unknown}; got {error}")
    expect(reason.replace("_", "").lower() in letters, f"the failure lacks the reason {reason}: {error}")


@scene("late-claim", [0, 5000])
def acquire_ends_although_every_response_is_late(stage: Stage, wait_ms: int) -> None:
    replica, name = stage.world.plain, stage.lease_name()
    relay = stage.relay(replica)
    driver = _connected(stage, [relay], timeout_ms=10_000)
    relay.delay_answers(1.1)
    driver.must_fail("acquire", name=name, duration_ms=2000, **({"wait_ms": wait_ms} if wait_ms else {}))
    expect(replica.lease(name), "the lease was never granted")
    expect_free(replica, name)


@scene("doubt", [True, False])
def rejected_acquire_waits_for_its_release(stage: Stage, is_release_answered: bool) -> None:
    name, relays = stage.lease_name(), stage.relays(2)
    stage.worker(name, "worker", 1)
    driver, requests = _connected(stage, relays, timeout_ms=15_000), MarkedRequests(relays)
    driver.send("acquire", name=name, holder=MARK)
    until(lambda: requests.count > 2, "the request is released", SOON)
    time.sleep(1)
    expect(not driver.has_answered(), "the acquire has returned before its release")
    if is_release_answered:
        requests.proceed.set()
    _expect_outcome(driver.answer().get("error", ""), is_unknown=not is_release_answered, reason="SHARDS_MISMATCH")
    requests.proceed.set()


@scene("doubt")
def rejected_retry_of_a_write_has_an_unknown_outcome(stage: Stage) -> None:
    name, relays = stage.lease_name(), stage.relays(2)
    driver = _connected(stage, relays)
    token = driver.must("once", name=name, due_ms=1000, duration_ms=10 * LONG_MS)["token"]
    endpoint = "{}:{}".format(*stage.world.plain.address("client"))
    delete = [BIN_DIR / "tenure", "--endpoints", endpoint, "delete", name, "--force"]
    subprocess.run(delete, env={}, check=True, capture_output=True, timeout=SOON)
    Renewals(name, token, relays).fault = freezing(1)
    _expect_outcome(driver.must_fail("complete", name=name), is_unknown=True, reason="LEASE_NOT_FOUND")


def _lease_with_a_waiter(stage: Stage) -> str:
    name = stage.lease_name()
    stage.rival(name, "holder")
    stage.rival(name, MARK)
    return name


@scene("late-write")
def yield_to_a_successor_is_not_retried(stage: Stage) -> None:
    name, relays = _lease_with_a_waiter(stage), stage.relays(2)
    driver, requests = _connected(stage, relays), MarkedRequests(relays)
    _expect_outcome(driver.must_fail("yield", name=name, successor=MARK), is_unknown=True)
    expect_equal(requests.count, 1, "the number of attempts")


@scene("late-write")
def yield_to_a_successor_finds_a_live_replica(stage: Stage) -> None:
    name, relays = _lease_with_a_waiter(stage), stage.relays(2)
    relays[0].freeze()
    _connected(stage, relays).must("yield", name=name, successor=MARK)
    expect("yieldIn" in stage.world.plain.lease(name), "the holder was not asked to yield")


@scene("late-write", ["breaks", "is late", "breaks late"])
def yield_to_a_successor_is_retried_only_after_an_early_failure(stage: Stage, response: str) -> None:
    name, relay = _lease_with_a_waiter(stage), stage.relay(stage.world.plain)
    attempts: list[Link] = []

    def disturb(_: Relay, link: Link, data: bytes) -> None:
        if MARK.encode() in data:
            attempts.append(link)
            if len(attempts) == 1:
                time.sleep(4 if "late" in response else 0)
                if "breaks" in response:
                    link.end()

    relay.listeners.append(disturb)
    # The other SDKs look the token up by themselves.
    token = {"token": int(stage.world.plain.lease(name)["token"])} if stage.sdk == "python" else {}
    answer = _connected(stage, [relay]).ask("yield", name=name, successor=MARK, **token)
    expect_equal(answer["ok"], response != "breaks late", f"the success of {answer}")
    _expect_outcome(answer.get("error", ""), is_unknown=not answer["ok"])
    expect_equal(len(attempts), 2 if response == "breaks" else 1, "the number of attempts")
