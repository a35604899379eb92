"""Holders and candidates that recover by themselves.

- `one-address`: Five connections in a row lead to a silent replica. A holder keeps its lease, and a waiter is back
  after five short attempts. So is the new request of a waiter that has missed its grant.
  A release and a claim get through, and a holder keeps its lease although its other endpoint refuses connections.
  A release whose responses are merely late still succeeds.
- `slow-election`: All responses become 4.5 s late, and the leader resigns. The candidate leads within 60 s. A claim
  whose response is 2.3 s late keeps its grant.
- `slow-handshakes`: Every TLS handshake takes 4 s, which is longer than an attempt. With three endpoints, a call
  succeeds after at most two handshakes.
"""

from __future__ import annotations

import re
import time

from waiting import until

from ..checks import expect, expect_equal
from ..driver import Driver
from ..link import Link
from ..relay import Relay
from ..renewals import Attempt, Fault, Renewals, sleep_until
from ..rival import SOON, Rival, expect_queue
from ..stage import LONG_MS, Stage, scene
from .renewing import DURATION, expect_held

SILENT_CONNECTIONS = 5
STANDBY = "the-standby"
HANDSHAKE_TIME = 4


@scene("one-address")
def renewal_gets_more_hedges(stage: Stage) -> None:
    def swallow(attempt: Attempt) -> None:
        attempt.link.is_black_hole |= attempt.number <= SILENT_CONNECTIONS

    driver = stage.driver()
    holder = stage.holder(driver, stage.relays(1), DURATION)
    holder.fault = swallow
    sleep_until(holder.began + DURATION + 0.5)
    expect_held(stage, driver, holder, f"after {len(holder.attempts)} attempts")


@scene("one-address")
def renewal_returns_to_the_only_reachable_endpoint(stage: Stage) -> None:
    def swallow(attempt: Attempt) -> None:
        attempt.link.is_black_hole |= attempt.number <= 3

    driver = stage.driver()
    holder = stage.holder(driver, [*stage.relays(1), stage.relay()], DURATION)
    holder.fault = swallow
    sleep_until(holder.began + DURATION + 0.5)
    expect_held(stage, driver, holder, f"after {len(holder.attempts)} attempts")


def _release(stage: Stage, fault: Fault) -> None:
    relay, name = stage.relay(stage.world.plain), stage.lease_name()
    driver = stage.connected(stage.url(relay.host), timeout_ms=10_000, discovery=False)
    token = driver.must("acquire", name=name, duration_ms=LONG_MS)["token"]
    Renewals(name, token, [relay]).fault = fault
    driver.must("release", name=name)
    expect(stage.world.plain.lease(name).get("state") != "HELD", "the lease is still held")


@scene("one-address")
def release_is_hedged(stage: Stage) -> None:
    def swallow(attempt: Attempt) -> None:
        attempt.link.is_black_hole |= attempt.number <= SILENT_CONNECTIONS

    _release(stage, swallow)


@scene("one-address")
def release_waits_for_a_late_response(stage: Stage) -> None:
    def delay(attempt: Attempt) -> None:
        attempt.link.delay = 1.5
        attempt.link.is_black_hole |= attempt.number > 1

    _release(stage, delay)


def _election(stage: Stage, relays: list[Relay]) -> tuple[Rival, Driver]:
    name = stage.lease_name()
    leader = stage.rival(name, "leader")
    driver = stage.connected(*(stage.url(relay.host) for relay in relays), timeout_ms=10_000, discovery=False)
    # The first call of a process is slow.
    driver.must("subleases", name=name)
    driver.send("campaign", name=name, holder=STANDBY, duration_ms=DURATION * 1000)
    expect_queue(stage.world.plain, name, STANDBY)
    time.sleep(1)
    return leader, driver


@scene("one-address")
def waiter_reconnects_with_short_attempts(stage: Stage) -> None:
    relay = stage.relay(stage.world.plain)
    leader, driver = _election(stage, [relay])
    arrivals: dict[Link, float] = {}

    def swallow(_: Relay, link: Link, __: bytes) -> None:
        if not link.is_black_hole:
            arrivals.setdefault(link, time.monotonic())
            link.is_black_hole = len(arrivals) <= SILENT_CONNECTIONS

    for link in list(relay.links):
        link.is_black_hole = True
    relay.listeners.append(swallow)
    until(lambda: len(arrivals) > SILENT_CONNECTIONS, "the waiter reaches a live replica", 2 * SOON)
    times = list(arrivals.values())
    took = times[SILENT_CONNECTIONS] - times[0]
    expect(took < 9, f"{SILENT_CONNECTIONS} silent attempts have taken {took:.1f} s")
    leader.release()
    driver.success("campaign")


@scene("one-address")
def request_after_a_missed_grant_has_short_attempts(stage: Stage) -> None:
    relay = stage.relay(stage.world.plain)
    leader, driver = _election(stage, [relay])
    arrivals: list[float] = []

    def swallow(_: Relay, link: Link, data: bytes) -> None:
        # Only the first request has a numbered id.
        if STANDBY.encode() in data and not re.search(rb"tenure\.dev/\w+/\d+/", data):
            arrivals.append(time.monotonic())
            link.is_black_hole |= len(arrivals) <= SILENT_CONNECTIONS

    for link in list(relay.links):
        link.is_black_hole = True
    relay.listeners.append(swallow)
    leader.release()
    driver.success("campaign")
    expect(len(arrivals) > SILENT_CONNECTIONS, "the fault has met no new request")
    took = arrivals[-1] - arrivals[0]
    expect(took < 9, f"{SILENT_CONNECTIONS} silent attempts have taken {took:.1f} s")


@scene("one-address")
def claim_gets_past_three_silent_connections(stage: Stage) -> None:
    relay = stage.relay(stage.world.plain)
    leader, driver = _election(stage, [relay])
    arrivals: dict[Link, float] = {}

    def swallow(_: Relay, link: Link, data: bytes) -> None:
        # Pings and other control frames of HTTP/2 are shorter.
        if len(data) > 20:
            arrivals.setdefault(link, time.monotonic())
            link.is_black_hole |= len(arrivals) <= 3

    relay.listeners.append(swallow)
    leader.release()
    until(lambda: len(arrivals) > 3, "the claim reaches a live replica", 2 * SOON)
    times = list(arrivals.values())
    expect(times[3] - times[0] < 8, f"three silent attempts have taken {times[3] - times[0]:.1f} s")
    driver.success("campaign")


@scene("slow-election", [1, 3])
def candidate_leads_although_every_response_is_late(stage: Stage, urls: int) -> None:
    relays = stage.relays(urls)
    leader, driver = _election(stage, relays)
    for relay in relays:
        relay.delay_answers(4.5)
    leader.release()
    answer = driver.answer(60)
    expect(answer["ok"], f"the candidacy has ended: {answer.get('error')}")


@scene("slow-election")
def claim_waits_for_a_late_response(stage: Stage) -> None:
    relays = stage.relays(3)
    leader, driver = _election(stage, relays)
    named: list[bytes] = []

    def delay(_: Relay, link: Link, data: bytes) -> None:
        link.delay = 2.3
        if STANDBY.encode() in data:
            named.append(data)

    for relay in relays:
        relay.listeners.append(delay)
    leader.release()
    driver.success("campaign")
    expect_equal(len(named), 0, "the number of releases and new requests")


@scene("slow-handshakes")
def handshake_outlives_its_attempt(stage: Stage) -> None:
    replica, name = stage.world.secure, stage.lease_name()
    relays = [stage.relay(replica) for _ in range(3)]
    # The search for the home may begin further handshakes once the call has succeeded.
    is_for_the_call: dict[Link, bool] = {}

    def delay(_: Relay, link: Link, __: bytes) -> None:
        if link not in is_for_the_call:
            is_for_the_call[link] = not replica.lease(name)
            time.sleep(HANDSHAKE_TIME)

    for relay in relays:
        relay.listeners.append(delay)
    urls = (stage.url(stage.name(relay).host, tls=True) for relay in relays)
    driver = stage.connected(*urls, discovery=False, **stage.credentials(replica))
    driver.must("acquire", name=name, duration_ms=LONG_MS)
    handshakes = sum(is_for_the_call.copy().values())
    expect(handshakes <= 2, f"the call has begun {handshakes} handshakes")
