"""Judges one election by the logs of its applications, and by nothing else."""

from __future__ import annotations

import itertools
import re
from collections.abc import Mapping
from enum import Enum
from typing import NamedTuple

_EVENTS = ("campaigning", "stopping", "shut down")
_WORKING = re.compile(r"working (\d+) (\d+)")


class Rule(Enum):
    """A way in which an election can fail."""

    OVERLAP = "two leaders worked at once"
    NO_SUCCESSOR = "no successor worked"
    MALFORMED = "a log has an unknown line"


class Violation(NamedTuple):
    rule: Rule
    detail: str

    def __str__(self) -> str:
        return f"{self.rule.value}: {self.detail}"


class Term(NamedTuple):
    """The work of one holder with one token. `first` and `last` are microseconds since 1970."""

    token: int
    holder: str
    first: int
    last: int


def lines_of(log: str) -> list[str]:
    """Returns the complete lines. A running application may be in the middle of another."""
    return log.split("\n")[:-1]


def terms_of(holder: str, log: str) -> list[Term]:
    """Returns the terms in one log."""
    times: dict[int, list[int]] = {}
    for match in filter(None, map(_WORKING.fullmatch, lines_of(log))):
        times.setdefault(int(match[2]), []).append(int(match[1]))
    return [Term(token, holder, min(seen), max(seen)) for token, seen in times.items()]


def check(logs: Mapping[str, str]) -> list[Violation]:
    """Returns all violations. `logs` has the log of each holder."""
    found = [
        Violation(Rule.MALFORMED, f"{holder} wrote {line!r}")
        for holder, log in logs.items()
        for line in lines_of(log)
        if line not in _EVENTS and not _WORKING.fullmatch(line)
    ]
    terms = sorted(term for holder, log in logs.items() for term in terms_of(holder, log))
    for old, new in itertools.combinations(terms, 2):
        if old.token == new.token:
            found.append(Violation(Rule.OVERLAP, f"{old.holder} and {new.holder} both had the token {old.token}"))
        elif old.last > new.first:
            detail = f"{old.holder} worked {(old.last - new.first) / 1000:.1f} ms after {new.holder} had started"
            found.append(Violation(Rule.OVERLAP, detail))
    if len(holders := {term.holder for term in terms}) < 2:
        found.append(Violation(Rule.NO_SUCCESSOR, f"the holders that worked are {sorted(holders)}"))
    return found
