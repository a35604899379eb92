"""Judges one election by the logs of its applications and the journal of the runner, and by nothing else."""

from __future__ import annotations

import itertools
from collections.abc import Iterator, Mapping
from enum import Enum
from typing import NamedTuple

from .timeline import BOUND, DURATION, KNOWN_LINE, SECOND, Entry, Term, entries_of, lines_of, sightings_of, terms_of

# A leader that is asked to yield may stop before its next step, so its last step may be so much older than the request.
LAST_STEP = 2 * SECOND


class Rule(Enum):
    """A way in which an election can fail. The word before the colon stands for it in tables."""

    OVERLAP = "E1: two leaders worked at once"
    NO_SUCCESSOR = "E2: no successor worked"
    VACANCY = "E2: nobody led for too long"
    STALE = "E3: an observer was not current"
    LOST = "L1: a leader lost its lease"
    EXIT = "exit: an application ended"
    MALFORMED = "log: a line is unknown"


class Violation(NamedTuple):
    rule: Rule
    detail: str
    # When it began, if it has a time.
    time: int = 0

    def __str__(self) -> str:
        return f"{self.rule.value}: {self.detail}"


def check(logs: Mapping[str, str], journal: str = "") -> list[Violation]:
    """Returns all violations. `logs` has the log of each application. The rules about time need a journal."""
    found = [
        Violation(Rule.MALFORMED, f"{holder} wrote {line!r}")
        for holder, log in logs.items()
        for line in lines_of(log)
        if not KNOWN_LINE.fullmatch(line)
    ]
    terms = sorted(term for holder, log in logs.items() for term in terms_of(holder, log))
    found += _overlaps(terms)
    if journal:
        scenario = _Scenario(terms, entries_of(journal))
        found += [*scenario.vacancies(), *scenario.missed_handovers(), *scenario.losses(), *scenario.exits()]
        found += [it for log in logs.values() if "observing" in lines_of(log) for it in scenario.stale_reports(log)]
    elif len(holders := {term.holder for term in terms}) < 2:
        found.append(Violation(Rule.NO_SUCCESSOR, f"the holders that worked are {sorted(holders)}"))
    return found


def _overlaps(terms: list[Term]) -> Iterator[Violation]:
    for old, new in itertools.combinations(terms, 2):
        if old.token == new.token:
            yield Violation(Rule.OVERLAP, f"{old.holder} and {new.holder} both had the token {old.token}", new.first)
        elif old.last > new.first:
            detail = f"{old.holder} worked {(old.last - new.first) / 1000:.1f} ms after {new.holder} had started"
            yield Violation(Rule.OVERLAP, detail, new.first)


class _Scenario:
    """The rules that compare the logs with the journal."""

    def __init__(self, terms: list[Term], entries: list[Entry]) -> None:
        self._terms, self._entries = terms, entries
        [begin], [end] = self._all("begin"), self._all("end")
        self._begin, self._end, self._bound = begin.time, end.time, int(begin.detail) * SECOND
        self._outages = [(a.time, b.time) for a, b in zip(self._all("outage"), self._all("quorum"), strict=True)]

    def _all(self, event: str) -> list[Entry]:
        return [entry for entry in self._entries if entry.event == event]

    def _yields_of(self, term: Term) -> list[int]:
        return [entry.time for entry in self._all("yield") if int(entry.detail) == term.token]

    def _term_at(self, time: int) -> Term | None:
        return next((term for term in self._terms if term.first <= time <= term.last), None)

    def vacancies(self) -> Iterator[Violation]:
        stops = [self._begin, *(term.last for term in self._terms)]
        starts = [*(term.first for term in self._terms), self._end]
        for stop, start in zip(stops, starts, strict=True):
            # The lease clock stands still without a quorum, so an abandoned hold may last for a duration after it.
            free = next((back + DURATION * SECOND for lost, back in self._outages if lost <= stop <= back), stop)
            if start - free > self._bound:
                yield Violation(Rule.VACANCY, f"{(start - free) / SECOND:.1f} s", free)

    def missed_handovers(self) -> Iterator[Violation]:
        for _, time, holder in self._all("leads"):
            if not (term := self._term_at(time)) or term.holder != holder:
                yield Violation(Rule.NO_SUCCESSOR, f"{holder} has not taken over", time)

    def losses(self) -> Iterator[Violation]:
        for term in self._terms:
            asked = [time - LAST_STEP for time in self._yields_of(term)]
            in_outage = any(lost <= term.last <= back for lost, back in self._outages)
            if term.last < min([*asked, self._end]) and not in_outage:
                yield Violation(Rule.LOST, f"{term.holder} stopped with the token {term.token}", term.last)

    def exits(self) -> Iterator[Violation]:
        return (Violation(Rule.EXIT, entry.detail, entry.time) for entry in self._all("exit"))

    def stale_reports(self, log: str) -> Iterator[Violation]:
        sightings = sightings_of(log)

        def report_at(time: int) -> int | None:
            return next((it.token for it in reversed(sightings) if it.time <= time), 0)

        for term in self._terms:
            due = term.first + BOUND * SECOND
            has_seen = any(it.time <= due and (it.token or 0) >= term.token for it in sightings)
            if due <= self._end and not has_seen and report_at(due) is not None:
                yield Violation(Rule.STALE, f"it reported {report_at(due)} {BOUND} s into {term.token}", term.first)
            due = term.last + BOUND * SECOND
            if due <= self._end and self._yields_of(term) and report_at(due) == term.token:
                yield Violation(Rule.STALE, f"it reported {term.token} {BOUND} s after its resignation", term.last)
        for lost, back in self._outages:
            if (due := lost + BOUND * SECOND) < back and report_at(due) is not None:
                yield Violation(Rule.STALE, f"it claimed contact after {BOUND} s without a quorum", lost)
        for _, time, _ in self._all("leads"):
            if (term := self._term_at(time)) and report_at(time) != term.token:
                yield Violation(Rule.STALE, f"it reported {report_at(time)} after the handover to {term.token}", time)
        for old, new in itertools.pairwise(it for it in sightings if it.token):
            if new.token < old.token and new.time >= self._begin:
                yield Violation(Rule.STALE, f"it went back from {old.token} to {new.token}", new.time)
