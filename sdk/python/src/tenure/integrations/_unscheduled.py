"""Tells the cluster not to wait for a job while the application has removed or paused it in APScheduler."""

from __future__ import annotations

import threading
from collections import deque
from contextlib import suppress
from datetime import datetime, timezone

from .. import Client, Refused, TenureError
from .._core import jobs
from .._core.hold import NextRun
from .._core.runtime import log
from .._names import unique_holder

# The cluster accepts no later year. A run that may start until then is never overdue or missed.
_NEVER = datetime(4999, 1, 1, tzinfo=timezone.utc)
# The number of unscheduled jobs that are remembered. An older one is monitored again only from its next run.
_MAX_REMEMBERED = 1024


class Unscheduled:
    """The changes to the deadlines of next runs, by lease name. A run in any process sets new deadlines."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._recent: deque[str] = deque(maxlen=_MAX_REMEMBERED)
        self._pending: dict[str, NextRun] = {}
        self._sending = threading.Lock()

    def add(self, name: str) -> None:
        """Notes that a job has no next run."""
        self._recent.append(name)
        self._pending[name] = NextRun(_NEVER, _NEVER, _NEVER)

    def reschedule(self, name: str, run: NextRun) -> None:
        """Notes the next run of a job that is scheduled again."""
        with suppress(ValueError):
            self._recent.remove(name)
        self._pending[name] = run

    def __contains__(self, name: str) -> bool:
        return name in self._recent

    def is_pending(self, name: str) -> bool:
        """Tells whether there is something to send."""
        return name in self._pending

    def send(self, name: str) -> None:
        """Sends the latest change of a job. The lock keeps a removal from overtaking the addition that follows it."""
        with self._sending:
            try:
                if run := self._pending.pop(name, None):
                    self._set_deadlines(name, run)
            except Refused as error:
                # A process without this permission has not announced a next run either.
                log.info("The cluster has rejected the update of the job %s: %s", name, error)
            except TenureError as error:
                # Otherwise each change would block a thread of the scheduler for a timeout of its own.
                names = ", ".join([name, *self._pending.copy()])
                self._pending.clear()
                log.warning("The cluster may wrongly report these jobs as overdue or idle: %s: %s", names, error)

    def _set_deadlines(self, name: str, run: NextRun) -> None:
        path = self._client._path(name, "")
        record = self._client._call(jobs.read, path).wait()
        # If the lease is held, another process still runs the job.
        if record.next_due_time and record.lease and not record.lease.held:
            # With a later scheduled time, the cluster would record the current one as missed.
            run = NextRun(record.next_due_time, run.start_by, run.finish_by)
            self._client._call(jobs.expect, path, unique_holder(), record, run).wait()
