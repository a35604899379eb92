"""The ways in which a hold ends early.

- `reclaim`: With `reclaim`, the same holder name gets a greater token, and the first process loses its hold. Without
  it, or with another name, the acquire fails. A campaign refuses it, and says `reclaim`; Rust's elections have no such
  option.
- `logged-loss`: A revoked lease is logged with its token, whether a renewal or only the release reveals that.
- `unseen-loss`: A release fails if the lease was lost and the program has not been told, and otherwise succeeds.
- `ended-context`: After `release`, after `close`, and after both, the lease is free long before its end.
"""

from __future__ import annotations

import time

from waiting import until

from ..checks import expect, expect_equal, expect_named
from ..stage import HOLD, LONG_MS, Stage, scene

RELEASE_TIMEOUT = 15


@scene("logged-loss", ["renewal", "release"])
def loss_is_logged(stage: Stage, revealed_by: str) -> None:
    driver, name = stage.connected(stage.direct(stage.world.plain)), stage.lease_name()
    token = driver.must("acquire", name=name, duration_ms=HOLD * 1000 if revealed_by == "renewal" else LONG_MS)["token"]
    # A holder that releases a revoked lease in time has lost nothing.
    fields = {"token": token, "holderIsDead": revealed_by == "release"}
    stage.world.plain.post(f"namespaces/default/leases/{name}/revoke", fields)
    if revealed_by == "release":
        driver.must_fail("release", name=name)
    until(lambda: str(token) in driver.warnings() and "lost" in driver.warnings(), "the loss is logged")


@scene("unseen-loss", ["acquire", "campaign"], ["revoke", "release"])
def release_fails_if_only_it_reveals_the_loss(stage: Stage, do: str, end: str) -> None:
    replica, name = stage.world.plain, stage.lease_name()
    driver = stage.connected(stage.direct(replica))
    # No renewal is due during the case.
    token = driver.must(do, name=name, duration_ms=10 * LONG_MS)["token"]
    fields = {"token": token, "holderIsDead": True} if end == "revoke" else {"token": token}
    replica.post(f"namespaces/default/leases/{name}/{end}", fields)
    rival = stage.rival(name, "next")
    rival.expect_granted()
    # A release that comes at the same moment as the program's own could be a proxy's copy of it.
    time.sleep(2)
    expect_named(driver.must_fail("release", name=name), "(lost|no longer held)")
    expect(replica.lease(name)["holder"] == "next", "the release has ended the next hold")


@scene("unseen-loss", [True, False])
def release_fails_after_a_loss_only_if_the_program_has_not_asked(stage: Stage, has_asked: bool) -> None:
    replica, name = stage.world.plain, stage.lease_name()
    driver = stage.connected(stage.direct(replica))
    token = driver.must("acquire", name=name, duration_ms=HOLD * 1000)["token"]
    replica.post(f"namespaces/default/leases/{name}/revoke", {"token": token, "holderIsDead": True})
    until(lambda: str(token) in driver.warnings(), "a renewal reveals the loss")
    if has_asked:
        expect(not driver.must("held", name=name)["held"], "a lost lease is held")
    expect_equal(driver.ask("release", name=name)["ok"], has_asked, "the success of the release")


@scene("reclaim")
def same_holder_takes_the_lease_over(stage: Stage) -> None:
    url, name = stage.direct(stage.world.plain), stage.lease_name()
    first, second = stage.connected(url), stage.connected(url)
    old = first.must("acquire", name=name, holder="web-1", duration_ms=HOLD * 1000)["token"]
    second.must_fail("acquire", name=name, holder="web-1")
    second.must_fail("acquire", name=name, holder="web-2", reclaim=True)
    expect(first.must("held", name=name)["held"], "the lease was lost before it was reclaimed")
    new = second.must("acquire", name=name, holder="web-1", reclaim=True, duration_ms=LONG_MS)["token"]
    expect(new > old, f"the token {new} does not fence {old}")
    until(lambda: not first.must("held", name=name)["held"], "the first process is told", HOLD + 5)
    first.ask("release", name=name)
    lease = stage.world.plain.lease(name)
    expect((lease["state"], lease.get("token")) == ("HELD", str(new)), "the first process has ended the new hold")
    if not stage.speaks_grpc:
        error = second.must_fail("campaign", name=stage.lease_name(), reclaim=True)
        expect("reclaim" in error.lower(), f"the failure does not name reclaim: {error}")


@scene("ended-context", ["release", "close", "release close"])
def lease_is_released_all_the_same(stage: Stage, steps: str) -> None:
    replica, name = stage.world.plain, stage.lease_name()
    driver = stage.driver(**{stage.variable: stage.direct(replica)})
    driver.must("cancelled", name=name, duration_ms=LONG_MS, steps=steps.split())
    if "close" in steps:
        driver.wait_for_exit()
    expect(replica.lease(name), "the lease was never acquired")
    until(lambda: replica.lease(name)["state"] == "FREE", "the lease is released", RELEASE_TIMEOUT)
