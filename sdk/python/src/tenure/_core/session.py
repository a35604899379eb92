"""The state of one client in one process, and the way of a call to the background thread and back."""

from __future__ import annotations

import asyncio
import itertools
import os
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, Generic

from .._errors import Misuse, Refused
from .._info import seconds_of
from . import clock
from .bid import successor_field
from .guard import Guard
from .hold import AWAITING_RELEASE, Hold
from .http import Exchange, Request
from .keepalive import Keepalive
from .release_call import ReleaseCall
from .releases import Releases
from .reports import json_of
from .results import report, result_field
from .runtime import Coro, Outcome, Runtime, T, drain, keep, log, process
from .settings import Settings
from .transport import Call, Transport, lease_path

# The seconds that a callback gets to stop when its client is closed, if its lease is long enough.
CALLBACK_STOP_TIME = 5.0
# The longest time in seconds that failed work waits for its report, and the pause between attempts to send it.
MAX_REPORT_WAIT = REPORT_RETRY_DELAY = 0.5
# The longest time in seconds that a holder which has lost its lease waits for the release.
LOST_RELEASE_TIMEOUT = 1.0


class Session(Transport):
    """The connections, the holds and the tasks of a client. A forked child makes a session of its own."""

    def __init__(self, settings: Settings) -> None:
        super().__init__(settings)
        self.runtime = Runtime.current()
        self.guard = Guard.at(settings.guard_path)
        self.keepalive = Keepalive(self, self.send_report)
        self.cleanups: set[asyncio.Task[Any]] = set()
        self._process = process()
        self._name, self._numbers = os.urandom(8).hex(), itertools.count(1)
        self.releases = Releases(self)
        # Report-only releases have their own queue, so that they cannot delay or fail a real one.
        self._reports = Releases(self)
        if settings.release_at_exit:
            self.soon(lambda: self.runtime.closed_at_exit.add(self))

    def numbered_id(self) -> str:
        """Returns a request id whose hold takes no room in the cluster once it has ended."""
        return f"tenure.dev/{self._name}/{next(self._numbers)}/{os.urandom(16).hex()}"

    @property
    def inherited(self) -> bool:
        """Tells whether the session belongs to an ancestor of this process."""
        return self._process != process()

    def soon(self, function: Callable[[], object]) -> None:
        """Calls a function on the background thread. Does nothing in a forked child."""
        if not self.inherited:
            self.runtime.loop.call_soon_threadsafe(function)

    def clean_up(self, work: Coro[T]) -> asyncio.Task[T]:
        """Runs a task for which `close` waits, and briefly also the end of the process."""
        return keep(keep(asyncio.create_task(work), self.cleanups), self.runtime.cleanups)

    def release(self, hold: Hold, *, as_loss: bool = False, successor: str = "") -> Job[bool]:
        """Ends the belief at once, and then the hold. The job tells whether the hold lasted until now.

        With `as_loss` the holder is told, and has its notice before anybody else gets the lease.
        """
        lasted = hold.end("RELEASED", resigned=not as_loss)
        if hold.inherited or hold.given_back:
            hold.work_ended.set()
            return Job.done(False)
        hold.given_back = True
        # What happens before the background thread sends the release must not change its report.
        hold.report_header()
        release = self.give_back(hold, hold.terms.notice if as_loss and lasted else 0, successor)
        is_awaited = hold.reason() in AWAITING_RELEASE
        job = Job.cleanup(self, self._wait_briefly(release) if is_awaited else release)
        # This comes after the release has begun, so that a `close` that waits for the work also waits for that.
        hold.work_ended.set()
        # Any other hold is mostly lost because no replica answers, so nobody waits for its release.
        return job if lasted or is_awaited else Job.done(False)

    async def _wait_briefly(self, release: Coro[bool]) -> bool:
        """Lets the caller find the lease free after a loss, without delaying the news of that loss for long."""
        await asyncio.wait([self.clean_up(release)], timeout=LOST_RELEASE_TIMEOUT)
        return False

    def send_report(self, hold: Hold) -> None:
        """Releases a token that the cluster has ended, only to deliver its report. It makes one silent attempt."""
        if not (header := hold.report_header()):
            return
        request = Request("POST", lease_path(hold.namespace, hold.name) + "/release", {"token": hold.token}, header)
        self.clean_up(self._reports.try_once(partial(self._attempt_report, request)))

    async def _attempt_report(self, request: Request, failures: int = 0) -> None:
        await Exchange(self.endpoints[failures % len(self.endpoints)]).ask(request, self.settings.attempt_timeout)

    async def _report_without_release(self, hold: Hold) -> None:
        """Sends the report of a hold that is left to expire. Retries silently until the request timeout."""
        with suppress(MemoryError):
            failure = hold.result if hold.result and hold.result.failed else None
            fields = {"token": hold.token, "report": json_of(hold.report_header()), **result_field(failure)}
            request = Request("POST", lease_path(hold.namespace, hold.name) + "/report", fields)
            begun, failures = clock.now(), 0
            while clock.since(begun) < self.settings.request_timeout:
                if await self._reports.try_once(partial(self._attempt_report, request, failures)):
                    return
                failures += 1
                await asyncio.sleep(REPORT_RETRY_DELAY)

    def leave_to_expire(self, hold: Hold) -> Job[bool]:
        """Ends the belief and sends no release, so that parts of failed work have until the deadline to stop."""
        may_report = not (hold.given_back or hold.inherited or hold.reporter.is_memory_exhausted)
        hold.given_back = True
        # The application may be about to exit, so it waits for the report, but for a small part of the lease at most.
        wait = min(MAX_REPORT_WAIT, hold.remaining() / 4)
        lasted = hold.end("WORK_FAILED", resigned=True)
        hold.work_ended.set()
        # Nothing was released, so RELEASED would be wrong.
        has_report = may_report and hold.report_header() not in ("", "cause=RELEASED")
        if not lasted:
            if has_report:
                self.soon(lambda: self.spawn(self._report_without_release(hold)))
            return Job.done(False)

        async def finish() -> bool:
            if has_report:
                await asyncio.wait([self.spawn(self._report_without_release(hold))], timeout=wait)
            await self._complete_if_final(hold)
            return True

        return Job.cleanup(self, finish())

    def close_at_exit(self, alone: bool) -> None:
        """Starts to close. Without another thread nobody has to be told, and no work has to stop."""
        for hold in self.keepalive.due:
            if alone and hold.end("RELEASED", resigned=True):
                hold.reporter.note_shutdown()
                self.clean_up(self.give_back(hold))
        keep(asyncio.create_task(self.close()), self.runtime.cleanups)

    async def close(self) -> None:
        """Cancels all calls, and releases all holds."""
        self.closed = True
        for task in self.tasks:
            task.cancel()
        for hold in self.keepalive.due:
            if not hold.end("CLOSED"):
                continue
            self.clean_up(self._await_work(hold) if hold.has_callback else self.give_back(hold, hold.terms.notice))
        await drain(self.tasks)
        await drain(self.cleanups)
        self.standby.discard()
        for pool in (self.parked, *(endpoint.unused for endpoint in self.endpoints)):
            pool.limit = 0
            pool.close()

    async def _await_work(self, hold: Hold) -> None:
        """Waits for a callback, after which its caller releases the hold. If that takes too long, the hold expires."""
        limit = max(hold.terms.stop_before, min(hold.terms.duration / 3, CALLBACK_STOP_TIME))
        self.runtime.last_release = max(self.runtime.last_release, self.runtime.loop.time() + limit)
        if not await hold.work_ended.arrived(limit):
            hold.given_back = True
            log.warning(
                "The work under %s has not stopped within %g s, so its lease is left to expire.", hold.name, limit
            )

    async def give_back(self, hold: Hold, delay: float = 0, successor: str = "") -> bool:
        """Releases a hold in which nobody believes after `delay` seconds, and tells whether it was still held."""
        hold.given_back = True
        self.runtime.last_release = max(self.runtime.last_release, self.runtime.loop.time() + delay)
        await asyncio.sleep(delay)
        begun = clock.now()
        return await self.releases.send(lambda: self._send_release(hold, successor, begun))

    async def _complete_if_final(self, hold: Hold) -> None:
        if hold.is_final and not hold.is_done and hold.resigned:
            request = Request("POST", lease_path(hold.namespace, hold.name) + "/complete", {"token": hold.token})
            # The release tells of a hold that has ended.
            with suppress(Misuse, Refused):
                await report(Call(self), request, hold.result or hold.default_result, hold.next_run)
            hold.is_done = True

    async def _send_release(self, hold: Hold, successor: str, begun: clock.Instant) -> bool:
        path = lease_path(hold.namespace, hold.name)
        fields = {"token": hold.token, **successor_field(successor)}
        request = Request("POST", path + "/release", fields, hold.report_header())
        await self._complete_if_final(hold)
        answer = await report(ReleaseCall(self), request, hold.result or hold.default_result)
        hold.registration.drop()
        # A release during this call was a retry or a proxy's copy. The slack covers rounding and a slewed clock.
        ago = seconds_of(answer.get("releasedAgo"))
        if answer.get("outcome") == "RELEASED" or (ago is not None and ago <= clock.since(begun) * 1.1 + 0.005):
            return True
        hold.ended_unnoticed()
        return False


class Job(Generic[T]):
    """A coroutine on the background thread. A thread blocks for it with `wait`, and a task awaits `result`."""

    def __init__(self) -> None:
        self._outcome: Outcome[T] = Outcome()
        self._abandon: Callable[[], None] = lambda: None
        self._cancel: Callable[[], None] = lambda: None
        self._task: asyncio.Task[T]

    @staticmethod
    def done(value: T) -> Job[T]:
        """Returns a job that has its result already."""
        job: Job[T] = Job()
        job._outcome.settle(lambda: value)
        return job

    @staticmethod
    def call(session: Session, work: Coro[T], undo: Callable[[T], object] | None = None) -> Job[T]:
        """Starts work that is cancelled with its caller. `undo` gets a result that the caller has not taken."""
        if session.inherited:
            work.close()
            raise Misuse("this object belongs to the parent of a forked process; get a new one from the client")
        job: Job[T] = Job()

        async def take_back() -> None:
            job._task.cancel()
            result = await job._task
            if undo:
                undo(result)

        job._cancel = lambda: session.soon(lambda: job._task.cancel())
        job._abandon = lambda: session.soon(lambda: session.clean_up(take_back()))
        session.soon(lambda: job._follow(session.spawn(work)))
        return job

    @staticmethod
    def cleanup(session: Session, work: Coro[T]) -> Job[T]:
        """Starts work that goes on although its caller is cancelled or the client closes."""
        job: Job[T] = Job()
        session.soon(lambda: job._follow(session.clean_up(work)))
        return job

    @staticmethod
    def closing(session: Session) -> Job[None]:
        """Starts to close a session."""
        job: Job[None] = Job()
        session.soon(lambda: job._follow(keep(asyncio.create_task(session.close()), session.runtime.cleanups)))
        return job

    @property
    def is_done(self) -> bool:
        """Tells whether the result is there."""
        return self._outcome.is_set

    def listen(self, listener: Callable[[], object]) -> None:
        """Calls a function, which must not block, once the result is there."""
        self._outcome.listen(listener)

    def cancel(self) -> None:
        """Cancels the work. The caller must still wait for the job, and take a result that has arrived."""
        self._cancel()

    def abandon(self) -> None:
        """Cancels the work, and undoes a result that has arrived."""
        self._abandon()

    def wait(self) -> T:
        """Blocks until the result is there."""
        try:
            self._outcome.wait()
            return self._outcome.get()
        except BaseException:
            self._abandon()
            raise

    async def result(self) -> T:
        """Waits for the result on the event loop of the caller."""
        try:
            await self._outcome.arrived()
            return self._outcome.get()
        except BaseException:
            self._abandon()
            raise

    def _follow(self, task: asyncio.Task[T]) -> None:
        def outcome() -> T:
            if task.cancelled():
                raise Misuse("the call has ended, because its client was closed or its heartbeat was stopped")
            return task.result()

        self._task = task
        task.add_done_callback(lambda _: self._outcome.settle(outcome))
