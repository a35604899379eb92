"""Parses the logs of one election. All times are microseconds since 1970."""

from __future__ import annotations

import re
import time
from typing import NamedTuple

SECOND = 1_000_000
# The default duration of a lease, and the bound of E2 and E3, in seconds.
DURATION = BOUND = 15

_WORKING = re.compile(r"working (\d+) (\d+)")
_SIGHTING = re.compile(r"(?:sees|unknown) (\d+) ?(\d*)")
KNOWN_LINE = re.compile(
    r"campaigning|observing|stopping|shut down|heap is free|still running|unhealthy|guarded|unguarded"
    r"|(working|sees) \d+ \d+|unknown \d+"
)


class Term(NamedTuple):
    """The work of one holder with one token."""

    token: int
    holder: str
    first: int
    last: int


class Sighting(NamedTuple):
    """What an observer reports. The token is 0 for a vacancy, and None if it has lost contact."""

    time: int
    token: int | None


class Entry(NamedTuple):
    """A line of the runner's journal: `EVENT TIME [DETAIL]`.

    begin BOUND   The scenario begins, and a vacancy may last so many seconds.
    outage        The quorum is lost.
    quorum        The quorum is back.
    yield TOKEN   The holder of this token is asked to stop.
    leads HOLDER  A handover is over: this holder must be working, and observers must say so.
    exit TEXT     An application has ended.
    end           The scenario is over.
    """

    event: str
    time: int
    detail: str


def now() -> int:
    return time.time_ns() // 1000


def lines_of(log: str) -> list[str]:
    """Returns the complete lines. A running application may be in the middle of another."""
    return log.split("\n")[:-1]


def terms_of(holder: str, log: str) -> list[Term]:
    """Returns the terms in one log."""
    times: dict[int, list[int]] = {}
    for match in filter(None, map(_WORKING.fullmatch, lines_of(log))):
        times.setdefault(int(match[2]), []).append(int(match[1]))
    return [Term(token, holder, min(seen), max(seen)) for token, seen in times.items()]


def sightings_of(log: str) -> list[Sighting]:
    matches = filter(None, map(_SIGHTING.fullmatch, lines_of(log)))
    return [Sighting(int(match[1]), int(match[2]) if match[2] else None) for match in matches]


def entries_of(journal: str) -> list[Entry]:
    return [Entry(event, int(at), " ".join(detail)) for event, at, *detail in map(str.split, lines_of(journal))]
