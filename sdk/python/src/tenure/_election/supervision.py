"""Runs the work of one term: tells the policy what happens, and carries out its decisions.

Invariant: `advance` compares states and handles no events, so it can be repeated after a MemoryError.
"""

from __future__ import annotations

import asyncio
import math

from .._core import clock
from .._core.hold import AWAITING_RELEASE
from .._core.results import note_end
from .._core.runtime import log
from .._core.session import Job
from .._errors import LeaseLost
from .calls import Call
from .policy import End, Reason, Result, State, TermPolicy
from .term import BaseTerm

# After these, the cluster keeps the lease until its deadline.
_LASTING_LOSSES = ("NOT_RENEWED", "CLOSED", *AWAITING_RELEASE)
_CANCEL_REASONS = {Reason.SHUTDOWN: "SHUTDOWN", Reason.UNHEALTHY: "UNHEALTHY"}
_REPORTED_CAUSES = {**_CANCEL_REASONS, Reason.YIELD: "YIELDED"}


class Supervision:
    """One term and the call of its work."""

    def __init__(self, term: BaseTerm, work: Call) -> None:
        self.work = work
        self._term, self._hold, self._begun = term, term._hold, clock.now()
        self.policy = TermPolicy(self._hold.terms.duration, self._hold.terms.stop_before)
        self._is_cancelled = self._is_aborted = False

    def advance(self, *, is_shutting_down: bool, is_unhealthy: bool) -> float:
        """Returns the seconds until there is more to do, unless the policy has an `end` now."""
        # Work that reads the clock can end before this thread has heard why. So its end is read first and told last.
        has_ended = self.work.done.is_set
        policy, hold, now = self.policy, self._hold, clock.since(self._begun)
        lost = hold.reason()
        if is_shutting_down or lost == "CLOSED":
            policy.on_shutdown(now)
        if is_unhealthy:
            policy.on_unhealthy(now)
        if hold.yields:
            policy.on_yield()
        if lost:
            remaining = max(0.0, -clock.since(hold.deadline)) if lost in _LASTING_LOSSES else 0.0
            policy.on_loss(now, remaining)
        if has_ended:
            # Even a cancellation may have ended a wait for tasks or threads that still run.
            policy.on_end(self._result(), clean=self.work.error is None and self.work.is_clean)
        else:
            policy.on_timer(now)
            self._stop_work()
        return min(hold.remaining() or math.inf, math.inf if policy.timer is None else policy.timer - now)

    def finish(self, end: End) -> Job[bool]:
        """Ends the term as the policy has decided."""
        session, hold, work = self._term._session, self._hold, self.work
        self._term._cancel("ENDED")
        if end.then == "still_running":
            hold.give_up_work()
            work.done.listen(hold.work_ended.set)
            # `asyncio.run` shows no exception before all tasks have ended.
            log.warning("The work of the leader of %s did not stop, so its lease expires. End this process.", hold.name)
            return Job.done(False)
        if end.then != "fail" and self._result() != "ok":
            log.warning("The cancelled work of the leader of %s has failed: %r", hold.name, work.error)
        elif isinstance(work.error, asyncio.CancelledError) and hold.remaining():
            advice = "For a quick handover, return when term.cancelled is set."
            log.warning("The task of the leader of %s was cancelled, so its lease expires. %s", hold.name, advice)
        hold.reporter.stop_cause = _REPORTED_CAUSES.get(self.policy.reason, "")
        if not end.release:
            note_end(hold, type(work.error) if work.error else None, work.error)
            return session.leave_to_expire(hold)
        note_end(hold, None, None)
        return session.release(hold, successor=self._term._successor)

    def _stop_work(self) -> None:
        if self.policy.reason and not self._is_cancelled:
            self._term._cancel(_CANCEL_REASONS.get(self.policy.reason, ""))
            self.work.cancel()
            self._is_cancelled = True
        if self.policy.state is State.ABORTED and not self._is_aborted:
            self.work.abort()
            self._is_aborted = True
            log.warning("The work of the leader of %s was cancelled, and has not stopped yet.", self._hold.name)

    def _result(self) -> Result:
        error = self.work.error
        if isinstance(error, asyncio.CancelledError):
            return "ok" if self.policy.reason else "error"
        if error is None or (isinstance(error, LeaseLost) and self.policy.reason is Reason.LOST):
            return "ok"
        return "error" if isinstance(error, Exception) else "fatal"
