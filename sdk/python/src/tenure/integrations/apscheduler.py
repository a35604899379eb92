"""An executor for APScheduler 3, with which each run of a job happens in only one of many processes."""

from __future__ import annotations

import asyncio
import inspect
import re
import time
import traceback
from concurrent.futures import Future
from contextlib import ExitStack, suppress
from datetime import datetime, timezone
from typing import Any, NamedTuple

from apscheduler.events import (
    EVENT_ALL_JOBS_REMOVED,
    EVENT_JOB_ADDED,
    EVENT_JOB_ERROR,
    EVENT_JOB_MAX_INSTANCES,
    EVENT_JOB_MISSED,
    EVENT_JOB_MODIFIED,
    EVENT_JOB_REMOVED,
    JobExecutionEvent,
    JobSubmissionEvent,
)
from apscheduler.executors.base import run_coroutine_job, run_job
from apscheduler.executors.pool import ThreadPoolExecutor
from apscheduler.triggers.date import DateTrigger
from apscheduler.util import iscoroutinefunction_partial

from .. import Client, HoldResult, Lease, Misuse, NotAcquired, Run, TenureError, Timespan, aio, safe_name
from .._core.results import note_end
from .._current import running_under
from .._durations import seconds
from ..aio._lease import _Guard
from ._records import LastRun
from ._runs import DueRun, Schedule
from ._triggers import is_due, is_planned, schedule_of
from ._unscheduled import Unscheduled

# The seconds that the process with the lease of a job has to record the run, and the pause between looks at that.
_RECORD_TIMEOUT = 1.0
_POLL_INTERVAL = 0.1
# The seconds after which a standby looks whether its scheduler was shut down.
_STANDBY_ROUND = 2.0
# The most periods for which a job whose runs may overlap is given time to report one.
_MAX_OVERLAP = 10


class _Run(NamedTuple):
    """A run that the scheduler has submitted. It is planned if its trigger has chosen the time, and not the program."""

    job: Any
    time: datetime
    is_planned: bool


class _Claim(NamedTuple):
    """A run of this process, with the lease of a job that has one. A run that must be completed has no record.

    `due` reports the run. A job for a single date has none, because no later run would end its failure.
    """

    record: LastRun | None
    lease: Lease | None
    due: DueRun | None

    def give_up(self) -> None:
        """Undoes the claim of a run that has not begun, as far as the cluster answers."""
        with suppress(TenureError):
            try:
                if self.record:
                    self.record.take_back()
            finally:
                if self.lease:
                    if self.due:
                        self.due.take_back(self.lease)
                    self.lease._release().wait()

    def ended_with(self, events: list[Any]) -> list[Any]:
        """Returns the events of the job. The lease of a failed run expires, so its block completes nothing."""
        if self.lease and self.due:
            self.due.pass_overlapped(self.lease)
        if self.lease and (error := _error_of(events)) is not None:
            note_end(self.lease._hold, type(error), error)
            self.lease._leave_after_error()
        return events

    def report_without_lease(self, events: list[Any]) -> None:
        """Reports the run of a job whose runs may overlap, once it has ended."""
        if self.due and not self.lease:
            error = _error_of(events)
            self.due.report(HoldResult.success() if error is None else HoldResult.failure(0, type(error).__name__))


class TenureExecutor(ThreadPoolExecutor):  # type: ignore[misc]
    """A thread pool that records each run in the cluster first, and skips it if another process was faster.

    Processes with the same `name` share their jobs by id. A job with `max_instances=1`, the default, also holds a lease
    of `duration` seconds while it runs, which `tenure.current_lease` returns. A coroutine runs on the event loop of the
    scheduler, or else on one of its own, and is cancelled at a loss. An error of the cluster is one of the job.

    Each run reports its result and the next due time, so `tenure jobs` shows the job. A pause there skips its runs.
    A job that is removed or paused in the scheduler does not become overdue.

    With `at_least_once`, each job holds a lease, and its run counts only once it has returned. The others stand by
    meanwhile, and the next one makes the run if the job raises or its process dies.
    """

    def __init__(
        self,
        name: str,
        client: Client | None = None,
        *,
        duration: float | Timespan = 15,
        max_workers: int = 10,
        at_least_once: bool = False,
    ) -> None:
        super().__init__(max_workers)
        self._name, self._client, self._duration = name, client or Client(), seconds("duration", duration)
        self._at_least_once, self._is_shut_down = at_least_once, False
        self._tasks: set[asyncio.Task[list[Any]]] = set()
        # The ids of the jobs that the program has changed since their last run here, and the time of each last run.
        self._modified: set[str] = set()
        self._previous: dict[str, datetime] = {}
        # The scheduled jobs that this process has seen. The event of a removal does not describe the job.
        self._known: dict[str, Any] = {}
        self._unscheduled = Unscheduled(self._client)

    def start(self, scheduler: Any, alias: str) -> None:
        """Begins to follow the changes of jobs, which is how a program says "run now"."""
        super().start(scheduler, alias)
        self._is_shut_down = False
        scheduler.add_listener(self._note_change, EVENT_JOB_MODIFIED | EVENT_JOB_REMOVED)
        changes = EVENT_JOB_ADDED | EVENT_JOB_MODIFIED | EVENT_JOB_REMOVED | EVENT_ALL_JOBS_REMOVED
        scheduler.add_listener(self._note_schedule, changes)

    def shutdown(self, wait: bool = True) -> None:
        """Cancels the coroutines on the scheduler's event loop, and ends the threads."""
        self._is_shut_down = True
        for task in self._tasks.copy():
            with suppress(RuntimeError):
                task.get_loop().call_soon_threadsafe(task.cancel)
        super().shutdown(wait)

    def submit_job(self, job: Any, run_times: list[datetime]) -> None:
        """Submits the runs of a job."""
        self._known[job.id] = job
        try:
            super().submit_job(job, run_times)
        finally:
            self._previous[job.id] = run_times[-1]

    def _note_change(self, event: Any) -> None:
        if event.code == EVENT_JOB_MODIFIED:
            self._modified.add(event.job_id)
        else:
            self._modified.discard(event.job_id)
            self._previous.pop(event.job_id, None)

    def _note_schedule(self, event: Any) -> None:
        if event.code == EVENT_ALL_JOBS_REMOVED:
            for job in list(self._known.values()):
                if event.alias in (None, job._jobstore_alias):
                    self._unschedule(job.id)
            return
        job = None if event.code == EVENT_JOB_REMOVED else self._scheduler.get_job(event.job_id, event.jobstore)
        if job and (due := getattr(job, "next_run_time", None)):
            self._known[job.id] = job
            if (name := self._lease_name(job.id)) in self._unscheduled:
                self._unscheduled.reschedule(name, self._schedule(job, due).run_at(due))
                self._send_schedule(job.id)
        elif event.code != EVENT_JOB_ADDED:
            self._unschedule(event.job_id)

    def _unschedule(self, job_id: str) -> None:
        job = self._known.pop(job_id, None)
        has_no_next_run = _is_random(job_id) or (job and isinstance(job.trigger, DateTrigger))
        if not has_no_next_run:
            self._unscheduled.add(self._lease_name(job_id))
            self._send_schedule(job_id)

    def _send_schedule(self, job_id: str) -> None:
        """Updates the cluster once no run of the job is in progress here, because each run announces a next one."""
        name = self._lease_name(job_id)
        if self._unscheduled.is_pending(name) and not self._running(job_id):
            try:
                self._pool.submit(self._unscheduled.send, name)
            except RuntimeError:
                # The pool accepts no work while the scheduler shuts down.
                self._unscheduled.send(name)

    def _running(self, job_id: str) -> int:
        with self._lock:
            return max(int(self._instances.get(job_id, 0)), 0)

    def _lease_name(self, job_id: str) -> str:
        return safe_name(f"{self._name}.{job_id}")

    def _do_submit_job(self, job: Any, run_times: list[datetime]) -> None:
        if _is_random(job.id):
            raise Misuse(f"the job {job.name} has a random id, so each process would run it; give add_job an id")
        if inspect.isgeneratorfunction(job.func) or inspect.isasyncgenfunction(job.func):
            raise Misuse(f"the job {job.name} is a generator, whose body would never run; use a function")

        def report(done: Future[list[Any]] | asyncio.Task[list[Any]]) -> None:
            if error := asyncio.CancelledError() if done.cancelled() else done.exception():
                self._run_job_error(job.id, error, error.__traceback__)
            else:
                self._run_job_success(job.id, done.result())
            self._send_schedule(job.id)

        # The scheduler may have merged runs, of which only the first can be the program's choice.
        first = getattr(job, "next_run_time", None) or run_times[0]
        planned = is_planned(job.trigger, self._previous.get(job.id), first)
        runs = [_Run(job, at, planned or at != first) for at in run_times]
        if iscoroutinefunction_partial(job.func) and (loop := _running_loop()):
            task = loop.create_task(self._run_all_async(runs))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)
            task.add_done_callback(report)
        else:
            self._pool.submit(lambda: [event for run in runs for event in self._run(run)]).add_done_callback(report)

    def _run(self, run: _Run) -> list[Any]:
        events: list[Any] = []
        try:
            if claim := self._claim(run, events):
                with ExitStack() as stack:
                    if claim.lease:
                        stack.enter_context(claim.lease)
                        stack.enter_context(running_under(claim.lease))
                    job = _Recorded(run.job, _to_its_end(run.job.func, claim.lease))
                    events += claim.ended_with(run_job(job, run.job._jobstore_alias, [run.time], self._logger.name))
                claim.report_without_lease(events)
        except TenureError as error:
            events.append(self._failure(run, error))
        return events

    async def _run_all_async(self, runs: list[_Run]) -> list[Any]:
        events: list[Any] = []
        for run in runs:
            try:
                await self._run_async(run, events)
            except TenureError as error:
                events.append(self._failure(run, error))
            except asyncio.CancelledError:
                # A shutdown must not hide the runs that were made, as one that waits for its release was.
                if not events:
                    raise
                break
        return events

    async def _run_async(self, run: _Run, events: list[Any]) -> None:
        claiming: Future[_Claim | None] = self._pool.submit(self._claim, run, events)
        try:
            claim = await asyncio.wrap_future(claiming)
        except asyncio.CancelledError:
            claiming.add_done_callback(_give_up)
            raise
        if claim:
            work = run_coroutine_job(_Recorded(run.job), run.job._jobstore_alias, [run.time], self._logger.name)

            earlier = len(events)

            async def collect() -> None:
                events.extend(claim.ended_with(await work))

            await _under(claim.lease, collect())
            if not claim.lease:
                await asyncio.to_thread(claim.report_without_lease, events[earlier:])

    def _claim(self, run: _Run, events: list[Any]) -> _Claim | None:
        """Returns the claim if this process is to make the run. Otherwise it tells why not."""
        job, begun = run.job, time.monotonic()
        delay = (datetime.now(timezone.utc) - run.time).total_seconds()
        if job.misfire_grace_time is not None and delay > job.misfire_grace_time:
            self._logger.warning('This process has missed the run of job "%s" by %.1f s.', job, delay)
            events.append(JobExecutionEvent(EVENT_JOB_MISSED, job.id, job._jobstore_alias, run.time))
            return None
        name, is_wanted = f"{self._name}.{job.id}", False
        if self._at_least_once:
            return self._stand_by(run, name)
        while True:
            is_last_look = time.monotonic() - begun > _RECORD_TIMEOUT
            last = LastRun(self._client, name)
            if job.id in self._modified:
                self._modified.discard(job.id)
                is_wanted = not run.is_planned
            if not self._is_due(run, last, is_wanted):
                return None
            due = None if isinstance(job.trigger, DateTrigger) else self._due_run(run, name)
            if self._is_paused(run, due):
                return None
            if claim := self._record(run, last, name, due):
                return claim
            if is_last_look:
                self._logger.warning('The run of job "%s" is skipped, because another process still has the job.', job)
                events.append(JobSubmissionEvent(EVENT_JOB_MAX_INSTANCES, job.id, job._jobstore_alias, [run.time]))
                return None
            time.sleep(_POLL_INTERVAL)

    def _stand_by(self, run: _Run, name: str) -> _Claim | None:
        is_wanted = run.job.id in self._modified and not run.is_planned
        self._modified.discard(run.job.id)
        is_due_after = None if is_wanted else lambda last: is_due(run.job.trigger, last, run.time)
        while True:
            try:
                if self._is_paused(run, due := self._due_run(run, name)):
                    return None
                lease = due.claim(is_due_after, timeout=_STANDBY_ROUND, duration=self._duration)
            except NotAcquired:
                if not self._is_shut_down:
                    continue
                return None
            if not lease:
                self._logger.info('The run of job "%s" is skipped, because another process has completed it.', run.job)
            return _Claim(None, lease, due) if lease else None

    def _due_run(self, run: _Run, name: str) -> DueRun:
        return DueRun(self._client, safe_name(name), self._schedule(run.job, run.time), run.time)

    def _schedule(self, job: Any, due: datetime) -> Schedule:
        # Without a lease, the cluster hears of a run only at its end.
        has_lease = self._at_least_once or job.max_instances == 1
        periods_late = 0 if has_lease else min(job.max_instances, _MAX_OVERLAP)
        return schedule_of(job.trigger, due, periods_late)

    def _is_paused(self, run: _Run, due: DueRun | None) -> bool:
        if is_paused := bool(due and due.record.is_paused):
            self._logger.info('The run of job "%s" is skipped, because the job is paused in Tenure.', run.job)
        return is_paused

    def _is_due(self, run: _Run, last: LastRun, is_wanted: bool) -> bool:
        if last.time is None:
            return True
        if last.is_ahead_of(datetime.now(timezone.utc)):
            return is_wanted or last.may_be_overruled(run.time, lambda since: is_due(run.job.trigger, since, run.time))
        if last.time < run.time if is_wanted else is_due(run.job.trigger, last.time, run.time):
            return True
        if run.is_planned:
            self._logger.info('The run of job "%s" is skipped, because one at %s is recorded.', run.job, last.time)
        else:
            message = 'The extra run of job "%s" is skipped, because one at %s is recorded. %s'
            self._logger.warning(message, run.job, last.time, "To run a job now, modify its next_run_time.")
        return False

    def _record(self, run: _Run, last: LastRun, name: str, due: DueRun | None) -> _Claim | None:
        lease = None
        if run.job.max_instances == 1:
            lock = self._client.lease(safe_name(name), duration=self._duration)
            if not (lease := due.lock(self._duration) if due else lock.acquire(False)):
                return None
        claim = _Claim(last, lease, due)
        try:
            if last.advance(run.time):
                if lease and due:
                    due.begin(lease)
                if lease:
                    lease.check()
                return claim
            if lease and due:
                due.withdraw(lease)
        except TenureError:
            claim.give_up()
            raise
        if lease:
            lease._release().wait()
        return None

    def _failure(self, run: _Run, error: TenureError) -> Any:
        self._logger.error('The run of job "%s" at %s has failed: %s', run.job, run.time, error)
        where = "".join(traceback.format_tb(error.__traceback__))
        job = run.job
        return JobExecutionEvent(EVENT_JOB_ERROR, job.id, job._jobstore_alias, run.time, None, error, where)


def _is_random(job_id: str) -> bool:
    return bool(re.fullmatch("[0-9a-f]{32}", job_id))


def _error_of(events: list[Any]) -> BaseException | None:
    return next((event.exception for event in events if event.code == EVENT_JOB_ERROR), None)


def _running_loop() -> asyncio.AbstractEventLoop | None:
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        return None


def _give_up(claiming: Future[_Claim | None]) -> None:
    if not claiming.cancelled() and not claiming.exception() and (claim := claiming.result()):
        claim.give_up()


async def _under(lease: Lease | None, work: Any) -> Any:
    """Awaits work that is cancelled at a loss of the lease, and releases that."""
    if lease is None:
        return await work
    twin = (aio.Run if isinstance(lease, Run) else aio.Lease)(lease._session, lease._hold)
    twin._entry = lease._entry
    with running_under(lease):
        async with twin:
            return await work


async def _cancelled_at_loss(lease: Lease | None, work: Any) -> Any:
    """Awaits work and releases nothing, because the tasks and threads that it has started end only with its loop."""
    if lease is None:
        return await work
    guard = _Guard(aio.Lease(lease._session, lease._hold))
    try:
        return await work
    except asyncio.CancelledError:
        if guard.stop():
            lease.check()
        raise


def _to_its_end(function: Any, lease: Lease | None) -> Any:
    """Returns a function that also runs the coroutine which the function of a job may return."""

    def call(*args: Any, **kwargs: Any) -> Any:
        result = function(*args, **kwargs)
        return asyncio.run(_cancelled_at_loss(lease, result)) if inspect.iscoroutine(result) else result

    return call


class _Recorded:
    """A job whose run is recorded. No other process will run it, so it must run however long the record took."""

    misfire_grace_time = None

    def __init__(self, job: Any, function: Any = None) -> None:
        self._job, self.func = job, function or job.func

    def __getattr__(self, name: str) -> Any:
        return getattr(self._job, name)

    def __str__(self) -> str:
        return str(self._job)
