"""The parts of groups and runs that do not wait, and so are the same for threads and for asyncio."""

from __future__ import annotations

import math
from datetime import datetime
from typing import Generic

from ._base import BaseClient, BaseLease, wait_of
from ._core import clock, runs
from ._core.acquire import LeaseOptions, Spec
from ._core.group import Group, worker_spec
from ._core.hold import Hold, NextRun
from ._core.session import Job
from ._durations import Timespan, optional_seconds
from ._errors import Misuse
from ._info import HoldResult
from ._owners import L


class BaseShardGroup(Generic[L]):
    """The place of the worker `holder` in the group `namespace`/`name`, which has `count` shards."""

    _lease_type: type[L]

    def __init__(self, client: BaseClient, name: str, count: int, options: LeaseOptions) -> None:
        spec = worker_spec(client.namespace, name, count, options)
        self._group = Group(client._session, spec, count)
        self.namespace, self.name, self.count, self.holder = spec.namespace, name, count, self._group.holder

    def _join(self) -> Job[None]:
        group = self._group
        return Job.call(group.session, group.join(), lambda _: group.session.clean_up(group.close()))

    def _take(self) -> L | None:
        hold = self._group.take()
        return self._lease_type(self._group.session, hold) if hold else None

    def _time_left(self, begun: clock.Instant, timeout: float | Timespan | None) -> float:
        """Returns the seconds for which `next` may still wait, or raises TimeoutError."""
        limit = optional_seconds("timeout", timeout)
        left = math.inf if limit is None else limit - clock.since(begun)
        if left <= 0:
            raise TimeoutError(f"no shard of {self.name} was granted within {limit} s")
        return left

    def _leave(self) -> Job[None]:
        session = self._group.session
        return Job.done(None) if session.inherited else Job.cleanup(session, self._group.leave())

    def _close(self, keep: bool) -> Job[None]:
        session = self._group.session
        return Job.done(None) if session.inherited else Job.cleanup(session, self._group.close(keep))


class BaseRun(BaseLease):
    """A hold for one due time."""

    @property
    def due_time(self) -> datetime:
        """Returns the due time of this run, in UTC and without a fraction of a second."""
        assert self._hold.due_time
        return self._hold.due_time

    @property
    def previous_due_time(self) -> datetime | None:
        """Returns the newest due time that was completed before this run was granted, or None if there was none."""
        return self._hold.previous_due_time

    def set_next_due(self, due: datetime) -> None:
        """Sets the due time of the run that follows. The completion sends it, so that the job can be overdue."""
        next_due = runs.due_time_of(due)
        if next_due <= self.due_time:
            raise Misuse(f"the next due time {next_due} must be later than this run's, which is {self.due_time}")
        # A run that is completed already needs another completion to send it.
        self._hold.next_run, self._hold.is_done = NextRun(next_due), False

    def _complete(self) -> Job[None]:
        result = self._hold.result or HoldResult.success()
        if self._hold.is_done:
            self._hold.result = result
            return Job.done(None)
        if self._hold.inherited:
            raise self._lost_error()
        return Job.call(self._session, runs.complete(self._session, self._hold, result))

    def _has_succeeded(self, kind: type[BaseException] | None) -> bool:
        """Tells whether a block has done its work. One that has lost its lease may have ended early for that."""
        return kind is None and self.valid


class BaseOnce(Generic[L]):
    """The settings of a run, and the runs whose blocks are open."""

    _lease_type: type[L]

    def __init__(self, client: BaseClient, spec: Spec, timeout: float | Timespan | None, at_most_once: bool) -> None:
        if not isinstance(at_most_once, bool):
            raise Misuse(f"at_most_once must be True or False, not {at_most_once!r}")
        self._client, self._spec, self._at_most_once = client, spec, at_most_once
        self._wait = wait_of(optional_seconds("timeout", timeout))
        self._entered: dict[object, L] = {}

    def _acquire(self) -> Job[Hold | None]:
        session = self._client._session
        work = runs.once(session, self._spec, self._wait, self._at_most_once)
        return Job.call(session, work, lambda hold: hold and session.release(hold))

    def _run_of(self, hold: Hold | None) -> L | None:
        return self._lease_type(self._client._session, hold) if hold else None
