"""An executor for APScheduler 3, with which each run of a job happens in only one of many processes."""

from __future__ import annotations

import copy
import re
from concurrent.futures import Future
from contextlib import ExitStack
from datetime import datetime, timezone
from typing import Any

from apscheduler.events import EVENT_JOB_MISSED, JobExecutionEvent
from apscheduler.executors.base import run_job
from apscheduler.executors.pool import ThreadPoolExecutor

from .. import Client, Misuse, current_lease, safe_name
from .._current import running_under
from ._records import LastRun


class TenureExecutor(ThreadPoolExecutor):  # type: ignore[misc]
    """A thread pool that records each run in the cluster first, and skips it if another process was faster.

    Processes with the same `name` share their jobs by id. A job with `max_instances=1`, the default, also holds a lease
    of `duration` seconds while it runs, which `tenure.current_lease` returns. Errors of the cluster skip the run, and
    are logged.
    """

    def __init__(self, name: str, client: Client | None = None, *, duration: float = 15, max_workers: int = 10) -> None:
        super().__init__(max_workers)
        self._name, self._client, self._duration = name, client or Client(), duration

    def _do_submit_job(self, job: Any, run_times: list[datetime]) -> None:
        if re.fullmatch("[0-9a-f]{32}", job.id):
            raise Misuse(f"the job {job.name} has a random id, so each process would run it; give add_job an id")

        def report(run: Future[list[Any]]) -> None:
            if error := run.exception():
                self._run_job_error(job.id, error, error.__traceback__)
            else:
                self._run_job_success(job.id, run.result())

        run = self._pool.submit(lambda: [event for time in run_times for event in self._run(job, time)])
        run.add_done_callback(report)

    def _run(self, job: Any, time: datetime) -> Any:
        delay = (datetime.now(timezone.utc) - time).total_seconds()
        if job.misfire_grace_time is not None and delay > job.misfire_grace_time:
            self._logger.warning('This process has missed the run of job "%s" by %.1f s.', job, delay)
            return [JobExecutionEvent(EVENT_JOB_MISSED, job.id, job._jobstore_alias, time)]
        name = f"{self._name}.{job.id}"
        last = LastRun(self._client, name)
        if last.time and not _is_due(job.trigger, last.time, time):
            return []
        with ExitStack() as stack:
            if job.max_instances == 1:
                if not (lease := self._client.lease(safe_name(name), duration=self._duration).acquire(False)):
                    return []
                stack.enter_context(lease)
                stack.enter_context(running_under(lease))
            if not last.advance(time):
                return []
            if job.max_instances == 1:
                current_lease().check()
            return run_job(_Recorded(job), job._jobstore_alias, [time], self._logger.name)


def _is_due(trigger: Any, last: datetime, time: datetime) -> bool:
    # Each process counts intervals from its own start and has its own jitter, so their times for one run differ.
    if getattr(trigger, "jitter", None):
        trigger = copy.copy(trigger)
        trigger.jitter = None
    last = last.astimezone(time.tzinfo)
    following = trigger.get_next_fire_time(last, last) or time
    return bool(last.timestamp() < time.timestamp() and following.timestamp() <= time.timestamp())


class _Recorded:
    """A job whose run is recorded. No other process will run it, so it must run however long the record took."""

    misfire_grace_time = None

    def __init__(self, job: Any) -> None:
        self._job = job

    def __getattr__(self, name: str) -> Any:
        return getattr(self._job, name)

    def __str__(self) -> str:
        return str(self._job)
