"""The order of the queue, and holders that are asked to step down.

- `priority`: An acquire and a campaign wait behind higher and earlier equal priorities, and before lower ones.
- `preemption`: A holder with a drain time hears of a waiter of higher priority that has a `preempt_after`, and holds
  the lease until it releases. Nobody yields if one of the two options is missing.
- `switchover`: After a yield or a release with a successor, that waiter is next. If it does not wait, the yield fails
  with `NO_SUCH_WAITER` and changes nothing, and the release succeeds.
- `ignored-yield`: A holder that does not release is told of a loss before its successor holds the lease: `preempted`.
  The SDK leaves the hold to run out, unless the program releases it.
"""

from __future__ import annotations

from ..checks import expect, expect_equal, expect_named
from ..driver import Driver
from ..rival import SOON, expect_queue
from ..stage import HOLD, LONG_MS, Stage, scene

DRAIN_MS = 90_000
# A holder renews at least every third of its duration.
RENEWAL_MS = HOLD * 1000 // 3


def expect_yielding(driver: Driver, name: str, do: str = "acquire") -> None:
    """Fails unless the holder hears of a yield with a long drain time, and still holds the lease."""
    answer = driver.must("yielding", name=name, wait_ms=SOON * 1000)
    expect(answer["requested"], "the holder has not heard of the yield")
    if do == "acquire":
        left = answer["yield_in_ms"]
        expect(left and HOLD * 1000 < left <= DRAIN_MS, f"{left} ms are left of a drain time of {DRAIN_MS} ms")
    expect(driver.must("held", name=name)["held"], "the yield has ended the hold")


def expect_not_yielding(driver: Driver, name: str, wait_ms: int) -> None:
    """Fails if the holder believes within that time that it is asked to yield."""
    answer = driver.must("yielding", name=name, wait_ms=wait_ms)
    expect_equal((answer["requested"], answer.get("yield_in_ms")), (False, None), "the request to yield")


@scene("ignored-yield")
def hold_ends_as_preempted_and_nothing_overlaps(stage: Stage) -> None:
    replica = stage.world.plain
    driver = stage.connected(stage.direct(replica))
    released, forgotten = stage.hold(driver), stage.hold(driver)
    rivals = {name: stage.rival(name, "rival") for name in (released, forgotten)}
    driver.must("yield", name=released, drain_ms=0)
    driver.must("yield", name=forgotten, drain_ms=200)
    for name, rival in rivals.items():
        is_lost = False
        for _ in range(SOON * 4):
            is_granted = bool(rival.token)
            answer = driver.must("lost", name=name, wait_ms=250)
            if is_lost := answer["lost"]:
                break
            expect(not is_granted, "the holder believes in a lease that its successor holds")
        expect(is_lost and "preempted" in answer["reason"].lower(), f"the hold has not ended as preempted: {answer}")
        expect(not driver.must("held", name=name)["held"], "a lost lease is held")
        if name == released:
            driver.ask("release", name=name)
    for name, reason in (released, "RELEASED"), (forgotten, "PREEMPTED"):
        rivals[name].expect_granted()
        holds = replica.get(f"namespaces/default/leases/{name}/history")["holds"]
        expect_equal(holds[-1].get("endReason"), reason, f"the end of the hold of {name}")


@scene("preemption")
def holder_yields_only_with_its_consent(stage: Stage) -> None:
    replica = stage.world.plain
    driver, stubborn = stage.connected(stage.direct(replica)), stage.lease_name()
    driver.must("acquire", name=stubborn, duration_ms=HOLD * 1000)
    stage.rival(stubborn, "rival", priority=9, preemptAfter="0s")
    rivals = {}
    for do in "acquire", "campaign":
        name = stage.lease_name()
        driver.must(do, name=name, duration_ms=HOLD * 1000, drain_ms=DRAIN_MS, priority=1)
        expect_not_yielding(driver, name, 0)
        rivals[do, name] = stage.rival(name, "rival", priority=9, preemptAfter="0s")
    expect_not_yielding(driver, stubborn, RENEWAL_MS + 500)
    for (do, name), rival in rivals.items():
        expect_yielding(driver, name, do)
        expect_queue(replica, name, "rival")
        driver.must("release", name=name)
        rival.expect_granted()
    expect(driver.must("held", name=stubborn)["held"], "a holder without a drain time has lost its lease")


@scene("preemption")
def waiter_preempts_only_if_it_asks_to(stage: Stage) -> None:
    replica = stage.world.plain
    driver = stage.connected(stage.direct(replica))
    for do, after_ms in ("acquire", 0), ("campaign", 100):
        name = stage.lease_name()
        holder = stage.rival(name, "holder", drain="600s")
        driver.must_fail("acquire", name=name, priority=9, wait_ms=200)
        expect("yieldIn" not in replica.lease(name), "a waiter without preempt_after has made the holder yield")
        wait = {"wait_ms": LONG_MS} if do == "acquire" else {}
        driver.send(do, name=name, priority=9, preempt_after_ms=after_ms, **wait)
        holder.expect_yielding()
        expect(not driver.has_answered(), "the waiter has not waited for the release")
        holder.release()
        expect(driver.success(do)["token"] > holder.token, "the new token does not fence the old one")


@scene("switchover")
def successor_is_next_whatever_its_place(stage: Stage) -> None:
    replica = stage.world.plain
    driver = stage.connected(stage.direct(replica))
    name = stage.hold(driver)
    stage.rival(name, "first", priority=9)
    successor = stage.rival(name, "second")
    expect_named(driver.must_fail("yield", name=name, successor="stranger"), "NO_SUCH_WAITER")
    expect("yieldIn" not in replica.lease(name), "a refused yield has changed the lease")
    driver.must("yield", name=name, successor="second", drain_ms=DRAIN_MS)
    expect_yielding(driver, name)
    expect(not driver.must("lost", name=name, wait_ms=100)["lost"], "the yield counts as a loss")
    expect_queue(replica, name, "second", "first")
    driver.must("release", name=name)
    successor.expect_granted()

    for named, following in ("second", "second"), ("stranger", "first"):
        name = stage.hold(driver)
        rivals = {holder: stage.rival(name, holder) for holder in ("first", "second")}
        driver.must("release", name=name, successor=named)
        rivals[following].expect_granted()


@scene("priority")
def queue_is_ordered_by_priority_and_then_by_arrival(stage: Stage) -> None:
    replica = stage.world.plain
    driver = stage.connected(stage.direct(replica))
    for do, priority in ("acquire", 5), ("campaign", -5):
        name = stage.lease_name()
        holder = stage.rival(name, "holder")
        stage.rival(name, "low", priority=priority - 1)
        equal = stage.rival(name, "equal", priority=priority)
        wait = {"wait_ms": LONG_MS} if do == "acquire" else {}
        driver.send(do, name=name, holder="web-1", priority=priority, **wait)
        expect_queue(replica, name, "equal", "web-1", "low")
        high = stage.rival(name, "high", priority=priority + 1)
        for earlier in holder, high, equal:
            earlier.expect_granted()
            expect(not driver.has_answered(), "the SDK has passed a waiter that was before it")
            earlier.release()
        driver.success(do)
        expect_queue(replica, name, "low")
