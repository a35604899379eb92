"""Renewals whose answers are late or never come. The leases last 15 s, and each line is a client of its own.

- `late-answers`: All replicas answer late, and no lease is lost.
  - By 3 s, with one URL or three, no renewal is sent twice. With one, no connection is made.
  - By 4.5 s, with one URL or three, a renewal is sent at most twice. The losing connections are closed.
- `frozen-replica`: No lease is lost if one or two of three replicas freeze, or if the connection to the only URL
  becomes a black hole. A hedge that the others refuse at first does not go back to the frozen one.
- `answered-attempt`: Only one attempt is answered: the first after its hedge was sent, or else the hedge. The lease is
  held for two thirds of its duration from the sending of that attempt, and no longer.
"""

from __future__ import annotations

import math
import time

from waiting import until

from ..checks import expect, expect_equal
from ..driver import Driver
from ..renewals import Attempt, Fault, Renewals, freezing, sleep_until
from ..rival import SOON
from ..stage import Stage, scene

# All times are seconds. A renewal is hedged after 4 s.
DURATION = 15
INTERVAL = DURATION * 2 / 15
# The time from sending a renewal until the holder must stop.
RELIABLE = DURATION * 2 / 3
BEFORE_HEDGE, AFTER_HEDGE = 3, 4.5
# This is shorter than the time after which SDKs close idle connections.
CLOSED_WITHIN = 12


def expect_held(stage: Stage, driver: Driver, holder: Renewals, when: str) -> None:
    """Fails unless SDK and replica count the hold as lasting."""
    expect(driver.must("held", name=holder.name)["held"], f"the lease was lost {when}")
    lease = stage.world.plain.lease(holder.name)
    expect_equal((lease["state"], int(lease["token"])), ("HELD", holder.token), f"the hold at the replica {when}")


@scene("late-answers")
def late_answer_counts_and_at_most_doubles_the_load(stage: Stage) -> None:
    driver, holders = stage.driver(), {}
    for delay in BEFORE_HEDGE, AFTER_HEDGE:
        for urls in 1, 3:
            holders[delay, urls] = holder = stage.holder(driver, stage.relays(urls), DURATION)
            for relay in holder.relays:
                relay.delay_answers(delay)
    calm = holders[BEFORE_HEDGE, 1]
    until(lambda: calm.attempts, "a renewal is sent", SOON)
    connections = len(calm.relays[0].links)
    # The grant and the first renewal are over by then.
    sleep_until(holder.began + DURATION + INTERVAL + 0.5)

    for (delay, urls), holder in holders.items():
        when = f"with {urls} URLs whose answers are {delay} s late"
        expect_held(stage, driver, holder, when)
        sent, due = len(holder.attempts), math.ceil((time.monotonic() - holder.began) / INTERVAL)
        most = due if delay == BEFORE_HEDGE else 2 * due
        expect(2 <= sent <= most, f"{when}, {sent} attempts were sent for at most {due} renewals")
        for relay in holder.relays:
            relay.delay_answers(0)
    expect_equal(len(calm.relays[0].links) - connections, 0, "the number of new connections without a hedge")
    for urls in 1, 3:
        expect(len(holders[AFTER_HEDGE, urls].links()) > 1, f"with {urls} URLs, no renewal was hedged")

    def renewing_connections() -> int:
        return max(sum(link.is_open for link in holder.links()) for holder in holders.values())

    until(lambda: renewing_connections() == 1, "the connections of the losing attempts are closed", CLOSED_WITHIN)


def black_hole(attempt: Attempt) -> None:
    """Swallows the connection of the first attempt."""
    if attempt.number == 1:
        attempt.link.is_black_hole = True


def freezing_and_refusing(attempt: Attempt) -> None:
    """Freezes the replica of the first attempt, and breaks the connections of the next two."""
    if attempt.number == 1:
        attempt.relay.freeze()
    elif attempt.number <= 3:
        attempt.link.is_black_hole = True
        attempt.link.end()


@scene("frozen-replica")
def hedge_keeps_the_lease(stage: Stage) -> None:
    refused = "with one of three replicas frozen, and two attempts refused"
    faults = {
        refused: (3, freezing_and_refusing),
        "with one of three replicas frozen": (3, freezing(1)),
        "with two of three replicas frozen": (3, freezing(2)),
        "with a black hole in the connection to its only URL": (1, black_hole),
    }
    driver, holders = stage.driver(), {}
    for when, (urls, fault) in faults.items():
        holders[when] = holder = stage.holder(driver, stage.relays(urls), DURATION)
        holder.fault = fault
    sleep_until(holder.began + DURATION + 0.5)
    for when, holder in holders.items():
        expect_held(stage, driver, holder, when)
        expect(len(holder.links()) > 1, f"{when}, the fault has met no renewal")
    frozen, *later = [attempt.relay for attempt in holders[refused].attempts]
    expect(frozen not in later, f"{refused}, an attempt has gone back to the frozen replica")


def answering_only(number: int, delay: float) -> Fault:
    """Returns the fault that answers one attempt after a delay, and swallows all others."""

    def fault(attempt: Attempt) -> None:
        if attempt.number == number:
            attempt.link.delay = delay
        else:
            attempt.link.is_black_hole = True

    return fault


@scene("answered-attempt")
def deadline_counts_from_its_sending(stage: Stage) -> None:
    driver = stage.driver()
    first = stage.holder(driver, stage.relays(3), DURATION)
    first.fault = answering_only(1, AFTER_HEDGE)
    hedge = stage.holder(driver, stage.relays(3), DURATION)
    hedge.fault = answering_only(2, 0)

    sleep_until(first.began + RELIABLE)
    expect(driver.must("held", name=first.name)["held"], "the first answer has not counted after a hedge")
    expect(min(len(first.attempts), len(hedge.attempts)) > 1, "a silent renewal was not hedged")
    sleep_until(first.attempts[0].arrived + RELIABLE)
    expect(not driver.must("held", name=first.name)["held"], "the hold outlasts what its answered attempt allows")
    sleep_until(hedge.attempts[0].arrived + RELIABLE)
    expect(driver.must("held", name=hedge.name)["held"], "the answer to a hedge has counted from the first attempt")
    sleep_until(hedge.attempts[1].arrived + RELIABLE)
    expect(not driver.must("held", name=hedge.name)["held"], "the hold outlasts what its answered hedge allows")
