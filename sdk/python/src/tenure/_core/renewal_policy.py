"""Decides when a renewal is sent, hedged, retried and given up, and where each attempt goes.

Nothing here reads a clock, draws a random number or does I/O. Times are seconds from any fixed moment, and `random` is
a number from 0 to 1. All SDKs make the same decisions, which sdk-tests/renewals.json records.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Any, NamedTuple

# The shortest silence after which a renewal is hedged.
MIN_HEDGE_DELAY = 0.02
# The number of hedges of a client that can reach only one endpoint, and the shortest time between them.
SEARCH_HEDGES = 10
MIN_SEARCH_STEP = 0.1
# The slowest response after which a silence is taken for a dead replica, and not for a busy cluster.
QUICK_RESPONSE = 1.0
# The time for which a client believes a report of overload.
OVERLOAD_TIME = 30.0
# The multiple of its last response time for which an overloaded cluster must be silent before a hedge.
OVERLOAD_PATIENCE = 4
MIN_BACKOFF = 0.01
MAX_BACKOFF = 0.5
MAX_REJOIN_DELAY = 10.0


def renewal_delay(interval: float, granted: float, jitter: float = 0, random: float = 0) -> float:
    """Returns the time from sending a successful renewal to sending the next one."""
    return min(interval, granted / 3) * max(1 + jitter * (2 * random - 1), 0)


def postponed(due: float, sent: float, end: float) -> float:
    """Returns the time of the next renewal after a report of overload: halfway to the end, or after three intervals."""
    return max(due, sent + min((end - sent) / 2, 3 * (due - sent)))


def rejoin_delay(duration: float, failures: int, random: float) -> float:
    """Returns the pause before a heartbeat asks for its lost lease again, after so many calls that have failed."""
    return min(duration / 4, MAX_REJOIN_DELAY) / (4 >> min(failures, 2)) * random


def _is_before(time: float, other: float) -> bool:
    """Compares two times without the errors of floating point."""
    return other - time > 1e-9


class Load(NamedTuple):
    """What the last renewal of a client has shown. Only a light load allows connections that may not be needed."""

    is_light: bool = True
    overloaded_until: float = 0
    response_time: float = 0

    @staticmethod
    def of_response(now: float, sent: float, schedule: Schedule, is_overloaded: bool) -> Load:
        """Judges a response that has arrived at `now`, for an attempt that was `sent` then."""
        is_slow = _is_before(sent + min(schedule.interval or QUICK_RESPONSE, QUICK_RESPONSE), now)
        return Load(False, now + OVERLOAD_TIME, now - sent) if is_overloaded else Load(not is_slow)


class Schedule:
    """The times of one renewal, which should succeed within the time `left`. A claim has an `interval` of zero."""

    def __init__(self, now: float, left: float, interval: float, load: Load) -> None:
        self.begun, self.left, self.interval = now, left, interval
        in_overload, self.may_search = max(0.75 * left, OVERLOAD_PATIENCE * load.response_time), load.is_light
        self.patience = max(in_overload if _is_before(now, load.overloaded_until) else left / 2, MIN_HEDGE_DELAY)
        self.step = self.patience / SEARCH_HEDGES

    def attempt_due(self, others: int) -> float:
        """Returns the time of an attempt beside so many others. Slow responses at most double what a client sends."""
        delays = [0, self.patience, 1.5 * max(self.patience, self.interval)]
        return self.begun + delays[others] if others < len(delays) else math.inf

    def search_due(self, others: int, newest: float) -> float:
        """Returns the time of another attempt at the only reachable endpoint, where the last was sent at `newest`."""
        return math.inf if others > SEARCH_HEDGES else newest + max(self.step, MIN_SEARCH_STEP)


class Send(NamedTuple):
    """Send an attempt to this endpoint, on a connection that no other attempt uses. Then ask again."""

    endpoint: Any


class Wait(NamedTuple):
    """Ask again at this time, or when an attempt ends."""

    until: float


class Failed(NamedTuple):
    """The way in which an attempt has failed, and the pause that the replica has asked for."""

    has_connected: bool
    retry_after: float


class Race:
    """The attempts of a renewal. An attempt is named by its index among the open ones."""

    def __init__(self) -> None:
        # The endpoint of each open attempt, and the time of its sending. The oldest comes first.
        self.open: list[tuple[object, float]] = []
        # The endpoints whose last attempt could not connect.
        self._unreachable: set[object] = set()
        self._failures, self._resume_at = 0, 0.0

    def step(self, now: float, schedule: Schedule, end: float, endpoints: Sequence[object]) -> Send | Wait | None:
        """Decides the next step. None means to give up, at `end`. The preferred endpoint comes first."""
        if not _is_before(now, end):
            return None
        # Attempts that fail at once are not silent, and hedges would only multiply them.
        first_hedge = max(schedule.attempt_due(1), self.open[0][1] + schedule.step) if self.open else 0
        if _is_before(now, earliest := max(first_hedge, self._resume_at)):
            return Wait(min(earliest, end))
        due, endpoint = self._next_attempt(now, schedule, endpoints)
        if _is_before(now, due):
            return Wait(min(due, end))
        self.open.append((endpoint, now))
        return Send(endpoint)

    def _next_attempt(self, now: float, schedule: Schedule, endpoints: Sequence[object]) -> tuple[float, object]:
        """Returns the earlier of two attempts: at an endpoint that is silent, and at one that has no attempt."""
        open_at = [endpoint for endpoint, _ in self.open].count
        reachable = [it for it in endpoints if it not in self._unreachable] or endpoints
        silent = [sent for endpoint, sent in self.open if endpoint in reachable]
        is_search = silent and schedule.may_search and len(reachable) == 1
        due = schedule.search_due(len(silent), silent[-1]) if is_search else schedule.attempt_due(len(silent))
        least_busy, free = min(reachable, key=open_at), [it for it in endpoints if not open_at(it)]
        at_silent = due if open_at(least_busy) else math.inf
        at_free = schedule.attempt_due(len(endpoints) - len(free)) if free else math.inf
        return (at_free, free[0]) if _is_before(max(at_free, now), at_silent) else (at_silent, least_busy)

    def failed(self, now: float, schedule: Schedule, attempt: int, how: Failed, random: float) -> None:
        """Ends an attempt that has failed, and begins the backoff. A short lease gets as many tries as a long one."""
        endpoint, _ = self.open.pop(attempt)
        self._unreachable = self._unreachable - {endpoint} if how.has_connected else self._unreachable | {endpoint}
        longest = min(max(schedule.left / 10, MIN_BACKOFF), MAX_BACKOFF)
        backoff = min(max(MIN_BACKOFF * (1 << min(self._failures, 6)), how.retry_after), longest)
        self._failures, self._resume_at = self._failures + 1, now + backoff * (1 + random) / 2
