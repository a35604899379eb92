"""Leases with several holders, and holders with several leases.

- `semaphore`: The weights of the holders stay within the smallest limit. Each gets the lowest free number and a larger
  token, also from the queue, and a list shows them. An exclusive request fails until all have released.
- `readers`: Readers hold a lease together. A writer waits for the readers before it, and later readers wait for the
  writer.
- `acquire-all`: Two callers that name the same leases in opposite orders both get them, with the tokens in their own
  order. A denial, a timeout and a refusal leave no hold and no waiter. An empty list is refused, and so is a lease that
  is named twice, by its name. A yield of a lease that it has makes the call release that lease, leave its queue, and
  begin again.
"""

from __future__ import annotations

from ..checks import expect, expect_equal, expect_named
from ..driver import Driver, Json
from ..rival import expect_free, expect_queue
from ..stage import HOLD, LONG_MS, Stage, scene

WAITING = {"duration_ms": LONG_MS, "wait_ms": LONG_MS}


def take(driver: Driver, name: str, holder: str, **options: object) -> Json:
    """Acquires a lease, and keeps it under the name of its holder."""
    return driver.must("acquire", name=name, holder=holder, duration_ms=LONG_MS, **{"as": holder}, **options)


def expect_rising(*tokens: int) -> None:
    """Fails unless each token fences all before it."""
    expect(list(tokens) == sorted(set(tokens)), f"the tokens {tokens} do not rise")


def wanted(*names: str, **options: object) -> list[Json]:
    """Returns the field `leases` of `acquire_all`."""
    return [{"name": name, "duration_ms": LONG_MS, **options} for name in names]


@scene("acquire-all")
def yield_makes_it_release_and_begin_again(stage: Stage) -> None:
    replica, first, second = stage.world.plain, *sorted([stage.lease_name(), stage.lease_name()])
    driver, blocker = stage.connected(stage.direct(replica)), stage.rival(second, "blocker")
    driver.send("acquire_all", leases=wanted(first, second, holder="web-1", duration_ms=HOLD * 1000), wait_ms=LONG_MS)
    expect_queue(replica, second, "web-1")
    successor = stage.rival(first, "successor")
    replica.post(f"namespaces/default/leases/{first}/yield", {"drain": "600s"})
    token = successor.expect_granted()
    expect_queue(replica, first, "web-1")
    expect_queue(replica, second)
    blocker.release()
    successor.release()
    expect_rising(token, *driver.success("acquire_all")["tokens"])


@scene("acquire-all")
def opposite_orders_do_not_deadlock(stage: Stage) -> None:
    replica, names = stage.world.plain, sorted([stage.lease_name(), stage.lease_name()])
    blockers = [stage.rival(name, "blocker") for name in names]
    callers = {"web-1": names[::-1], "web-2": names}
    drivers = {holder: stage.connected(stage.direct(replica)) for holder in callers}
    for count, (holder, order) in enumerate(callers.items(), 1):
        drivers[holder].send("acquire_all", leases=wanted(*order, holder=holder), wait_ms=LONG_MS)
        expect_queue(replica, names[0], *list(callers)[:count])
    for blocker in blockers:
        blocker.release()
    for holder, order in callers.items():
        tokens = drivers[holder].success("acquire_all")["tokens"]
        expect_equal(tokens, [int(replica.lease(name)["token"]) for name in order], "the tokens")
        for name in order:
            drivers[holder].must("release", name=name)


@scene("acquire-all")
def failure_leaves_nothing(stage: Stage) -> None:
    replica, first, second = stage.world.plain, *sorted([stage.lease_name(), stage.lease_name()])
    driver = stage.connected(stage.direct(replica))
    expect_named(driver.must_fail("acquire_all", leases=wanted(first, second, first), wait_ms=0), first)
    driver.must_fail("acquire_all", leases=[], wait_ms=0)
    expect(not replica.lease(first) and not replica.lease(second), "a wrong call has made a lease")
    stage.rival(second, "reader", share={})
    for leases, wait_ms in (wanted(second, first), 0), (wanted(second, first), 300), (wanted("z_z", first), 0):
        driver.must_fail("acquire_all", leases=leases, wait_ms=wait_ms)
        expect_free(replica, first)
        expect_queue(replica, second)
    driver.must("acquire_all", leases=wanted(second, shared=True) + wanted(first), wait_ms=LONG_MS)
    expect_equal(replica.lease(second).get("subleases"), 2, "the number of readers")


@scene("semaphore")
def weights_stay_within_the_limit(stage: Stage) -> None:
    replica, name = stage.world.plain, stage.lease_name()
    driver = stage.connected(stage.direct(replica))
    grants = [take(driver, name, "web-1", limit=4, weight=2), take(driver, name, "web-2", limit=4)]
    driver.must_fail("acquire", name=name, limit=4, weight=2)
    driver.must_fail("acquire", name=name, limit=3)
    driver.must_fail("acquire", name=name)
    rival = stage.rival(name, "rival", share={"limit": 4})
    driver.must("release", name="web-1")
    grants.append(take(driver, name, "web-3", limit=4, weight=2))
    holders = sorted(driver.must("subleases", name=name)["holders"], key=lambda held: held["number"])
    seen = [(held["number"], held["holder"], held["weight"]) for held in holders]
    expect_equal(seen, [(0, "web-3", 2), (1, "web-2", 1), (2, "rival", 1)], "the subleases")

    driver.send("acquire", name=name, holder="web-4", limit=4, **{"as": "web-4"}, **WAITING)
    expect_queue(replica, name, "web-4")
    rival.release()
    grants.append(driver.success("acquire"))
    expect_equal(int(replica.lease(f"{name}:2")["token"]), grants[-1]["token"], "the token of the sublease")
    for holder in "web-2", "web-3", "web-4":
        expect(driver.must("held", name=holder)["held"], f"{holder} has lost its sublease")
        driver.must("release", name=holder)
    grants.append(take(driver, name, "web-5"))
    expect_equal([grant["number"] for grant in grants], [0, 1, 0, 2, None], "the numbers")
    expect_rising(*(grant["token"] for grant in grants))


@scene("readers")
def writer_waits_only_for_the_readers_before_it(stage: Stage) -> None:
    replica, name = stage.world.plain, stage.lease_name()
    driver = stage.connected(stage.direct(replica))
    readers = [take(driver, name, holder, shared=True) for holder in ("web-1", "web-2")]
    expect_equal([reader["number"] for reader in readers], [0, 1], "the numbers")
    driver.must_fail("acquire", name=name)
    writer = stage.rival(name, "writer")
    driver.must_fail("acquire", name=name, shared=True)
    driver.must("release", name="web-1")
    expect_queue(replica, name, "writer")
    driver.must("release", name="web-2")
    writer.expect_granted()

    early = stage.rival(name, "early", share={})
    driver.send("acquire", name=name, holder="web-3", **WAITING)
    expect_queue(replica, name, "early", "web-3")
    late = stage.rival(name, "late", share={})
    writer.release()
    early.expect_granted()
    expect(not driver.has_answered(), "the writer has not waited for the reader before it")
    early.release()
    token = driver.success("acquire")["token"]
    expect_queue(replica, name, "late")
    driver.must("release", name=name)
    expect_rising(*(reader["token"] for reader in readers), writer.token, early.token, token, late.expect_granted())
