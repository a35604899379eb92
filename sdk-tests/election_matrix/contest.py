"""The long-lived elections of the fault matrix. Leaders hand over on a yield request, so no process has to restart."""

from __future__ import annotations

import itertools
from collections.abc import Iterator
from http.client import HTTPException

from behaviour.driver import Json
from behaviour.rival import Rival
from waiting import NotYet, until

from .apps import App
from .checker import Violation, check
from .clients import PREVIOUS_SDKS, Program
from .testbed import Testbed
from .timeline import SECOND, Term, entries_of, now, sightings_of, terms_of

OBSERVER, RUNNER, ANYBODY = "observer", "runner", "a new leader"
ERROR_LINES = 6
_requests = itertools.count()


class Contest:
    """One lease with two candidates of one client and route, and perhaps an observer."""

    KIND, CANDIDATES = "pair", ("a", "b")

    def __init__(self, bed: Testbed, program: Program, route: str, is_observed: bool) -> None:
        self.program, self.route, self.name = program, route, f"{program.name}.{route}.{self.KIND}"
        self._bed, self._path = bed, f"namespaces/default/leases/{self.name}"
        self._roles = self.CANDIDATES + (OBSERVER,) * is_observed
        self._apps: dict[str, App] = {}
        self._offsets: dict[str, int] = {}
        self._journal, self._asked_to_yield = "", 0
        # The candidate that shall lead next, and the time at which it was first seen to lead.
        self._successor, self._led_at = "", 0
        self._is_handing_over = False

    def start_missing(self) -> None:
        """Starts the applications, or those that have ended. The journal gets each exit."""
        for role in self._roles:
            app = self._apps.get(role)
            if app and (code := app.process.poll()) is not None:
                self.note("exit", f"{role}, with the code {code}")
                app = None
            mode = "observe" if role == OBSERVER else "none"
            self._apps[role] = app or self._bed.start(self.program, self.route, self.name, role, mode)

    def begin(self, bound: int) -> None:
        """Forgets the earlier scenarios, except for exits that have not been judged."""
        unjudged = self._journal.rpartition("\nend ")[2].splitlines(keepends=True)
        self._journal = "".join(line for line in unjudged if line.startswith("exit "))
        self.note("begin", bound)
        self._offsets = {role: self._apps[role].log.read_bytes().rfind(b"\n") + 1 for role in self.CANDIDATES}

    def note(self, event: str, detail: object = "", time: int = 0) -> None:
        self._journal += f"{event} {time or now()} {detail}\n"

    def leader(self, since: int = 0) -> Term | None:
        """Returns the newest step of work, unless it is older than this time, or else than a second."""
        steps = [step for role in self.CANDIDATES for step in terms_of(role, self._apps[role].last_line())]
        return max((step for step in steps if step.last >= (since or now() - SECOND)), default=None)

    def is_steady(self) -> bool:
        """Tells whether one candidate leads, the other waits, the observer knows it, and a guard has accepted both."""
        needs_guard = self._bed.guard and self.program.registers_with_guard
        if needs_guard and not all(self._apps[role].is_guarded() for role in self.CANDIDATES):
            return False
        if not (leader := self.leader()) or leader.token == self._asked_to_yield or not self._is_seen(leader):
            return False
        queue = self._call("?includeQueue=true").get("queue", [])
        return {it["holder"] for it in queue if not it.get("detached")} >= set(self.CANDIDATES) - {leader.holder}

    def hand_over(self) -> None:
        """Begins a handover to the candidate that has not worked last. `advance` carries it out."""
        last = self.leader(since=1)
        self._expect(next(role for role in self.CANDIDATES if not last or role != last.holder))

    def reelect(self) -> None:
        """Begins a handover that either candidate may win."""
        if last := self.leader(since=1):
            self._ask_to_yield(last.token)
        self._expect(ANYBODY)

    def _ask_to_yield(self, token: int) -> None:
        self._asked_to_yield = token
        self.note("yield", token)
        self._call("/yield", {"token": token, "drain": "60s"})

    def _expect(self, successor: str) -> None:
        self._successor, self._led_at, self._is_handing_over = successor, 0, True

    def advance(self) -> bool:
        """Tells whether the handover is over. A former leader that wins again is asked to yield again."""
        if not self._is_handing_over:
            return True
        if not (leader := self.leader()) or leader.token == self._asked_to_yield:
            return False
        if self._successor not in (leader.holder, ANYBODY):
            self._ask_to_yield(leader.token)
        elif self._led_at and leader.last >= self._led_at:
            self.end_handover()
        elif not self._led_at and self._is_seen(leader):
            self._successor, self._led_at = leader.holder, now()
        return not self._is_handing_over

    def end_handover(self) -> None:
        """Tells the checker that the successor must be leading by now."""
        if self._is_handing_over:
            self.note("leads", self._successor, self._led_at)
            self._is_handing_over = False

    def _is_seen(self, leader: Term) -> bool:
        observer = self._apps.get(OBSERVER)
        return not observer or [it.token for it in sightings_of(observer.last_line())] == [leader.token]

    def _call(self, suffix: str, fields: Json | None = None) -> Json:
        def attempt() -> list[Json]:
            try:
                replica, path = self._bed.replica, self._path + suffix
                return [replica.post(path, fields) if fields else replica.get(path)]
            except (OSError, HTTPException) as error:
                raise NotYet(error) from error

        return until(attempt, f"the runner's call of {self.name}{suffix} succeeds", pause=0.25)[0]

    def _logs(self) -> dict[str, str]:
        return {role: app.log.read_text()[self._offsets.get(role, 0) :] for role, app in self._apps.items()}

    def violations(self) -> list[Violation]:
        return check(self._logs(), self._journal)

    def story(self, origin: int) -> Iterator[str]:
        """Describes the scenario in seconds since `origin`, and adds the last lines of stderr."""
        events = [(it.time, f"({it.event} {it.detail}".strip() + ")") for it in entries_of(self._journal)]
        for role, log in self._logs().items():
            for term in terms_of(role, log):
                events.append((term.first, f"{role} works with {term.token} until {(term.last - origin) / SECOND:.1f}"))
            events += [(it.time, f"{role} sees {it.token}") for it in sightings_of(log) if it.time >= origin]
        yield from (f"{(time - origin) / SECOND:5.1f} {text}" for time, text in sorted(events))
        for role, app in self._apps.items():
            yield from (f"{role}: {line}" for line in app.errors.read_text().splitlines()[-ERROR_LINES:])


class SoleHeir(Contest):
    """One candidate, which takes turns with the runner. So the runner can free the lease at the moment of a fault."""

    KIND, CANDIDATES = "heir", ("heir",)

    def __init__(self, bed: Testbed, program: Program, route: str, is_observed: bool) -> None:
        super().__init__(bed, program, route, is_observed)
        self._rival: Rival | None = None
        self._runner_log = ""
        self._enqueue_runner()

    def _enqueue_runner(self) -> None:
        self._rival = self._rival or Rival(self._bed.replica, self.name, f"{RUNNER}-{next(_requests)}", {})

    def begin(self, bound: int) -> None:
        super().begin(bound)
        self._runner_log = ""
        self.leader()

    def leader(self, since: int = 0) -> Term | None:
        """While the runner holds the lease, each call is a step of its work."""
        if not self._rival or not self._rival.token:
            return super().leader(since)
        step = f"working {now()} {self._rival.token}\n"
        self._runner_log += step
        return terms_of(RUNNER, step)[0]

    def vacate(self) -> None:
        """Frees the lease, and begins the handover to the candidate."""
        # This returns once the cluster has a Raft leader. The lease cannot become free before that.
        self._call("/yield", {"token": (token := self._rival.token)})
        self.leader()
        self.note("yield", token)
        self._rival = None
        self._call("/release", {"token": token})
        self._expect("heir")

    def hand_over(self) -> None:
        """Begins the handover to the runner."""
        self._enqueue_runner()
        self._expect(RUNNER)

    def advance(self) -> bool:
        # On a busy machine, the runner can miss its own claim.
        if self._rival and self._rival_has_failed():
            self._rival = None
            self._enqueue_runner()
        return super().advance()

    def _rival_has_failed(self) -> bool:
        leader = self.leader()
        if not leader or leader.holder == RUNNER or leader.token == self._asked_to_yield:
            return False
        return not any(it["holder"].startswith(RUNNER) for it in self._call("?includeQueue=true").get("queue", []))

    def _logs(self) -> dict[str, str]:
        return {**super()._logs(), RUNNER: self._runner_log}


def contests_of(bed: Testbed, program: Program, route: str) -> list[Contest]:
    """Returns the elections of one cell. The previous release has only one, which limits the load."""
    if program.name in PREVIOUS_SDKS:
        return [Contest(bed, program, route, True)]
    return [Contest(bed, program, route, False), SoleHeir(bed, program, route, program.can_observe)]
