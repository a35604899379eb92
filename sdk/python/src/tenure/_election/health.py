"""Runs a candidate's own health check.

Invariant: at most one check runs at a time, and a check that hangs has failed.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import NamedTuple

from .._core import clock
from .._core.runtime import log
from .._durations import Timespan, seconds
from .._errors import Misuse
from .calls import Call, Start


class HealthCheck(NamedTuple):
    """The application's function and its settings, in seconds."""

    function: Callable[[], object] | None
    interval: float
    timeout: float
    failures: int

    @staticmethod
    def of(
        function: Callable[[], object] | None,
        interval: float | Timespan,
        timeout: float | Timespan | None,
        failures: int,
        duration: float,
    ) -> HealthCheck:
        """Fills in the default timeout. Raises Misuse for a wrong setting."""
        interval = seconds("health_check_interval", interval)
        timeout = max(duration / 3, 1.0) if timeout is None else seconds("health_check_timeout", timeout)
        if not (0 < interval < math.inf and 0 < timeout < math.inf):
            raise Misuse("health_check_interval and health_check_timeout must be finite and greater than 0")
        if isinstance(failures, bool) or not isinstance(failures, int) or failures < 1:
            raise Misuse(f"health_check_failures must be a whole number of at least 1, not {failures!r}")
        return HealthCheck(function, interval, timeout, failures)


class Health:
    """The results of the checks. The supervisor calls `advance` whenever it wakes. Without a check, all is well."""

    def __init__(self, election: str, check: HealthCheck, start: Start, wake: Callable[[], object]) -> None:
        self.has_passed = check.function is None
        self._election, self._check, self._start, self._wake = election, check, start, wake
        self._failures = 0
        self._call: Call | None = None
        self._awaits_result = False
        # The time of the next check, or the time at which the present one times out.
        self._due = clock.now()

    @property
    def must_step_down(self) -> bool:
        """Tells whether so many checks in a row have failed that a leader must stop."""
        return self._failures >= self._check.failures

    def advance(self) -> float:
        """Starts or ends a check, and returns the seconds until there is more to do."""
        if self._check.function is None:
            return math.inf
        call, is_due = self._call, clock.since(self._due) >= 0
        if call and self._awaits_result:
            if call.done.is_set:
                self._note(repr(call.error) if call.error else _failure_of(call.result))
            elif is_due:
                call.abort()
                self._note(f"it took longer than {self._check.timeout:g} s")
        elif is_due and call and not call.done.is_set:
            self._note("an earlier check is still running")
        elif is_due:
            self._call = self._start(self._check.function, "tenure-check")
            self._awaits_result, self._due = True, clock.now().plus(self._check.timeout)
            self._call.done.listen(self._wake)
        return -clock.since(self._due)

    def stop(self) -> None:
        """Interrupts a check that is running."""
        if self._call:
            self._call.abort()

    def _note(self, failure: str) -> None:
        had_failed = self._failures > 0
        self._awaits_result, self._due = False, clock.now().plus(self._check.interval)
        self.has_passed, self._failures = not failure, self._failures + 1 if failure else 0
        if failure and not had_failed:
            log.warning("The health check of the candidate for %s fails: %s", self._election, failure)
        elif had_failed and not failure:
            log.info("The health check of the candidate for %s passes again.", self._election)


def _failure_of(result: object) -> str:
    """Returns an empty text unless the result is a failure. As in the other SDKs, only False is one."""
    return "it returned False" if result is False else ""
