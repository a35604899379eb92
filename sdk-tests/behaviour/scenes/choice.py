"""The choice of a replica.

- `nearest`: Renewals move to the only replica that is near. The lease is kept when that one freezes.
- `spread`: 40 clients have the same URLs. They spread over four equal replicas, and never renew at a fifth that is
  frozen. The clients of the fullest replica spread over the others when it dies. No lease is lost.
"""

from __future__ import annotations

from collections import Counter

from waiting import until

from ..checks import expect, expect_equal
from ..relay import Relay
from ..renewals import Renewals, sleep_until
from ..rival import SOON
from ..stage import HOLD, Stage, scene

# With so many, a fair choice fails the scene in one of 20,000 runs.
CLIENTS = 40
# The seconds until a client has looked for its home at a renewal, has waited for the frozen replica, and has renewed.
SETTLED = 5 + HOLD / 3 + 2 + HOLD / 3


@scene("nearest")
def renewals_move_to_the_nearest_replica_and_away_when_it_fails(stage: Stage) -> None:
    replica, name = stage.world.plain, stage.lease_name()
    near = stage.relay(replica)
    # A client begins at random, so most of the URLs are far away.
    driver = stage.connected(*(stage.far_url(replica) for _ in range(4)), stage.url(near.host))
    renewals = Renewals(name, driver.must("acquire", name=name, duration_ms=HOLD * 1000)["token"], [near])
    until(lambda: renewals.attempts, "a renewal has gone to the nearest replica", 3 * HOLD)
    near.freeze()
    stage.expect_kept(driver, replica, name)


def places(holders: list[Renewals]) -> Counter[Relay | None]:
    """Returns the number of these clients that renew at each relay."""
    return Counter(holder.place() for holder in holders)


@scene("spread")
def clients_spread_over_the_replicas_that_answer(stage: Stage) -> None:
    stage.wait_for_other_crowds()
    driver, living, frozen = stage.driver(), stage.relays(4), stage.relay()
    # It refuses connections at first, so that no client waits for it with its first call.
    holders = [stage.holder(driver, [living[0], frozen, *living[1:]], HOLD) for _ in range(CLIENTS)]
    frozen.freeze()
    sleep_until(holders[-1].began + SETTLED)
    misled = sum(any(attempt.relay is frozen for attempt in holder.attempts) for holder in holders)
    expect_equal(misled, 0, "the number of clients that have renewed at the frozen replica")
    counts = [places(holders)[relay] for relay in living]
    expect(min(counts) > 0 and max(counts) <= CLIENTS * 2 / 3, f"the replicas have {counts} of the clients")

    fullest = living[counts.index(max(counts))]
    moving = [holder for holder in holders if holder.place() is fullest]
    frozen.close()
    fullest.close()
    until(lambda: not places(moving)[fullest], "the clients of the dead replica renew elsewhere", SOON)
    expect(len(places(moving)) > 1, f"all {len(moving)} clients of the dead replica have gone to the same one")
    lost = sum(not driver.must("held", name=holder.name)["held"] for holder in holders)
    expect_equal(lost, 0, "the number of lost leases")
