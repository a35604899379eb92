"""The loop of `run_until`. It has a thread of its own, so that work which blocks its caller cannot keep the lease."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from .._core import clock, green
from .._core.acquire import RETRY_DELAY
from .._core.clock import MAX_SLEEP
from .._core.hold import Hold
from .._core.keepalive import lost_error
from .._core.runtime import T, drain, log
from .._core.session import Job
from .._core.threads import Signal, pause_for_memory, start_real
from .._core.watch import Views
from .._errors import Misuse, StillRunning, TenureError
from .._info import Leader, leader_of
from .calls import Call, Start
from .candidate import Candidate
from .health import Health, HealthCheck
from .supervision import Supervision
from .term import BaseTerm


class Callbacks(NamedTuple):
    """The application's functions, and the way to call them."""

    start: Start
    start_work: Callable[[Hold], tuple[BaseTerm, Call]]
    on_stopped: Callable[[], object] | None
    on_new_leader: Callable[[Leader], object] | None
    health_check: HealthCheck


def check_callable(**functions: object) -> None:
    """Raises Misuse unless each value is a function or None."""
    for name, function in functions.items():
        if function is not None and not callable(function):
            raise Misuse(f"{name} must be a function, not {type(function).__name__}; pass it without calling it")


class Run:
    """One call of `run_until`. Its caller waits for `done`, and then raises `error`, if there is one."""

    def __init__(self, candidate: Candidate, callbacks: Callbacks, is_shutdown_set: Callable[[], bool]) -> None:
        self.done = Signal()
        self.error: BaseException | None = None
        self.has_started = False
        self._candidate, self._session, self._callbacks = candidate, candidate.session, callbacks
        self._name = candidate.named_spec.name
        self._health = Health(self._name, callbacks.health_check, callbacks.start, self._wake)
        # The caller forwards the application's event late, so another term could begin without this function.
        self._has_shutdown, self._is_shutdown_set = False, is_shutdown_set
        # Releasing this lock wakes the thread.
        self._bell = green.original("_thread", "allocate_lock")()
        self._campaign: Job[Hold] | None = None
        self._hold: Hold | None = None

    def start(self) -> None:
        """Starts the thread. Raises Misuse if the election is running already."""
        self._candidate.begin_run(self)
        try:
            # A signal handler may raise while the thread starts.
            self.has_started = True
            start_real(self._main, "tenure-election")
        except RuntimeError:
            self.has_started = False
            self._candidate.end_run()
            raise

    def shut_down(self) -> None:
        """Asks the loop to end. Any thread may call it."""
        self._has_shutdown = True
        self._wake()

    def log_error(self) -> None:
        """Logs the error, if the caller has to raise an exception of its own instead."""
        if self.error:
            log.warning("The election %s has ended with an error during a shutdown: %r", self._name, self.error)

    @property
    def _is_shutting_down(self) -> bool:
        return self._has_shutdown or self._is_shutdown_set() or self._session.closed

    def _wake(self) -> None:
        try:
            self._bell.release()
        except RuntimeError:
            # The bell is ringing already.
            return

    def _wait(self, step: Callable[[], float | None]) -> None:
        """Repeats a step, which returns the seconds until the next one, until it returns None."""
        while True:
            try:
                next_check = self._health.advance()
                if (pause := step()) is None:
                    return
                self._bell.acquire(True, max(0.0, min(pause, next_check, MAX_SLEEP)))
            except MemoryError:
                pause_for_memory()

    def _main(self) -> None:
        observer: Job[None] | None = None
        try:
            if self._callbacks.on_new_leader:
                observer = Job.call(self._session, self._observe(self._callbacks.on_new_leader))
            while self._lead_once():
                pass
        except BaseException as error:
            self.error = error
        try:
            # A fault of this thread must not leave a lease behind that is renewed without a supervisor.
            if self._hold:
                self._hold.give_up_work()
            if observer:
                observer.abandon()
            if self._campaign:
                self._campaign.abandon()
            self._health.stop()
        finally:
            self._candidate.end_run()
            self.done.set()

    def _lead_once(self) -> bool:
        """Campaigns and leads. Tells whether to do that again."""
        self._wait(self._advance_campaign)
        if not (hold := self._hold):
            self._leave_queue()
            return False
        hold.has_callback = True
        if self._is_shutting_down or not self._health.has_passed or hold.is_over(or_yield=True):
            self._end_term(self._session.release(hold))
            return True
        self._candidate.tracker.begin_term(hold)
        try:
            supervision = Supervision(*self._callbacks.start_work(hold))
            self._candidate.last_work = supervision.work
            supervision.work.done.listen(self._wake)
            hold.listen(self._wake)
            hold.listen(self._wake, or_yield=True)
            self._wait(partial(self._advance_term, supervision))
            end = supervision.policy.end
            assert end
            self._end_term(supervision.finish(end))
        finally:
            # Only a fault of this thread leaves the hold, which must end before the application hears of it.
            if self._hold:
                hold.give_up_work()
            self._call_on_stopped(hold.terms.stop_before)
        if end.then == "still_running":
            raise StillRunning(f"the work of the leader of {self._name} did not stop when cancelled; end this process")
        if end.then == "fail" and supervision.work.error:
            raise supervision.work.error
        if end.then != "campaign" and hold.reason() == "NOT_HOLDER":
            raise lost_error(hold)
        return end.then == "campaign"

    def _advance_campaign(self) -> float | None:
        candidate, job = self._candidate, self._campaign
        if self._is_shutting_down:
            return None
        candidate.tracker.is_unhealthy = not self._health.has_passed
        if job and job.is_done:
            self._campaign = None
            self._hold = job.wait()
            return None
        is_stuck = candidate.last_work and not candidate.last_work.done.is_set
        candidate.tracker.is_campaigning = self._health.has_passed and not is_stuck
        if job and not self._health.has_passed:
            job.abandon()
            self._campaign = None
        elif not job and candidate.tracker.is_campaigning:
            self._campaign = candidate.campaign()
            self._campaign.listen(self._wake)
        return math.inf

    def _advance_term(self, supervision: Supervision) -> float | None:
        pause = supervision.advance(is_shutting_down=self._is_shutting_down, is_unhealthy=self._health.must_step_down)
        return None if supervision.policy.end else pause

    def _finish(self, job: Job[T]) -> T:
        job.listen(self._wake)
        self._wait(lambda: None if job.is_done else math.inf)
        return job.wait()

    def _leave_queue(self) -> None:
        """Waits until the cluster has dropped the candidate's requests, because the process may be killed next."""
        if campaign := self._campaign:
            campaign.cancel()
            with suppress(TenureError):
                self._end_term(self._session.release(self._finish(campaign)))
            self._campaign = None
        self._finish(Job.cleanup(self._session, drain(self._candidate.tracker.withdrawals)))

    def _end_term(self, release: Job[bool]) -> None:
        self._hold = None
        try:
            self._finish(release)
        except (TenureError, MemoryError) as error:
            log.warning("The release of %s failed, so the lease may last until it expires: %s", self._name, error)

    def _call_on_stopped(self, limit: float) -> None:
        if not self._callbacks.on_stopped:
            return
        call, begun = self._callbacks.start(self._callbacks.on_stopped, "tenure-stopped"), clock.now()
        call.done.listen(self._wake)
        self._wait(lambda: None if call.done.is_set or clock.since(begun) > limit else math.inf)
        if call.error or not call.done.is_set:
            problem = repr(call.error) if call.error else f"it took longer than {limit:g} s"
            log.warning("The function on_stopped of %s has failed: %s", self._name, problem)

    async def _observe(self, on_new_leader: Callable[[Leader], object]) -> None:
        spec, token = self._candidate.named_spec, 0
        leaders = Views(
            self._session, spec.name, {"namespace": spec.namespace}, lambda it: leader_of(next(iter(it), None))
        )
        try:
            while True:
                try:
                    for leader in await leaders.next():
                        if leader and leader.token != token:
                            token = leader.token
                            await self._report(partial(on_new_leader, leader))
                except (TenureError, MemoryError):
                    # The campaign logs outages and rejected credentials.
                    await asyncio.sleep(RETRY_DELAY)
        finally:
            leaders.close()

    async def _report(self, on_new_leader: Callable[[], object]) -> None:
        call = self._callbacks.start(on_new_leader, "tenure-leader")
        await call.done.arrived()
        if call.error:
            log.warning("The function on_new_leader of %s has failed: %r", self._name, call.error)
