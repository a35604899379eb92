"""The runs of the jobs of frameworks, with their results and their next due times.

Invariant: a run that the record of the last run guards is never lost or repeated because the cluster refuses a report.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from contextlib import suppress
from datetime import datetime, timedelta, timezone
from typing import NamedTuple

from .. import Client, HoldResult, Lease, Misuse, NotAcquired, Refused, Run, TenureError
from .._core import jobs
from .._core.acquire import AlreadyDone, Spec, acquire, campaign
from .._core.hold import Hold, NextRun
from .._core.runs import due_time_of
from .._core.runtime import log
from .._core.session import Job
from .._core.standing import election_spec
from .._election.candidate import Candidate

_SECOND = timedelta(seconds=1)
# As with `tenure cron --overlap skip`, a run has until the third due time after its own, and at least an hour.
_PERIODS_TO_FINISH, _MIN_TIME_TO_FINISH = 3, timedelta(hours=1)
# The delay up to which a run that may be repeated counts from its planned time, and its largest share of a period.
_MAX_DELAY, _MAX_DELAY_SHARE = timedelta(minutes=1), 0.1
# The seconds for which the report of a run that has ended waits for that of another one.
_REPORT_TIMEOUT = 1.0
# The jobs whose reports the cluster has refused, so that each is warned of once.
_unreported: set[str] = set()


def wait_for_lease(client: Client, name: str, duration: float) -> Lease:
    """Waits as a candidate, through any outage, for work that must run on the caller's thread. Raises Refused."""
    candidate = Candidate(client._session, election_spec(client.namespace, name, {"duration": duration}))
    return Lease(client._session, candidate.campaign().wait())


class Schedule(NamedTuple):
    """What a framework tells of the due times of a job."""

    following: Callable[[datetime], datetime | None] = lambda _: None
    """Returns the time of the run after one at this time, or None if there is none."""
    jitter: timedelta = timedelta()
    """The random delay of a run."""
    periods_late: int = 0
    """The number of further due times until which the cluster may have heard nothing of a healthy run."""
    spacing: timedelta | None = None
    """The time within which all starts are the same run, if that is less than a period."""

    def after(self, time: datetime, periods: int = 1) -> datetime | None:
        """Returns the due time so many periods later in UTC, or the last one before that. None if none follows."""
        found = None
        for _ in range(periods):
            try:
                following = self.following(found or time)
            except Exception:
                # The framework tells of a schedule that is broken. One of a program's own need not look ahead.
                break
            if not following:
                break
            found = following.astimezone(timezone.utc)
        return found

    def run_at(self, due: datetime) -> NextRun:
        """Returns the times by which the run of a due time should have begun and ended."""
        start_by = (self.after(due, self.periods_late) or due) + self.jitter
        finish_by = max(self.after(due, _PERIODS_TO_FINISH) or due, due + _MIN_TIME_TO_FINISH) + self.jitter
        return NextRun(due, start_by, finish_by)


class DueRun:
    """The run at `time` of the job with the lease `name`, and the `record` that the cluster has of the job now."""

    def __init__(self, client: Client, name: str, schedule: Schedule, time: datetime) -> None:
        self._client, self._name, self._schedule = client, name, schedule
        self._time, self._begun = time.astimezone(timezone.utc), datetime.now(timezone.utc)
        self._path = client._path(self._name, "")
        self._refusal: Refused | None = None
        self.record = self._read()

    def claim(
        self, is_due_after: Callable[[datetime], bool] | None, *, timeout: float, duration: float = 15
    ) -> Run | None:
        """Returns a run that counts only when it is completed. None if another process has done that, or in a pause.

        Processes have different times for one run, so `is_due_after` tells whether this is another run than that of a
        due time. Without it, the run is made in any case. Raises NotAcquired if the job runs elsewhere for `timeout`
        seconds.
        """
        if self._refusal:
            raise self._refusal
        lease, time = self.record.lease, self._due_time(keeps_spacing=True)
        if lease and lease.done_until:
            if not is_due_after:
                time = max(time, lease.done_until + _SECOND)
            elif not is_due_after(lease.done_until):
                return None
        if lease and lease.held and lease.due_time and is_due_after and not is_due_after(lease.due_time):
            # With the due time of the holder, the completion of that run ends the wait.
            time = lease.due_time
        run = self._client.once(self._name, time, timeout=timeout, duration=duration).acquire()
        if run and run.previous_due_time and is_due_after and not is_due_after(run.previous_due_time):
            run._release().wait()
            return None
        if run:
            self._announce(run._hold)
        return run

    def lock(self, duration: float, *, waits: bool = False) -> Lease | None:
        """Returns the lease for a run that the record of the last run guards. None if it is held, or in a pause.

        The lease has the due time if the cluster grants that, and is otherwise a plain lock. Call `begin` once it is
        certain that the run is made.
        """
        spec = Spec(self._client.namespace, self._name, {"duration": duration})
        if waits:
            spec = election_spec(spec.namespace, spec.name, spec.options)
        if self.record.is_paused:
            return None
        try:
            return self._acquire(spec, math.inf if waits else 0)
        except _NoRun:
            self.record = self._read()
        if self.record.is_paused:
            return None
        if not waits:
            return self._client.lease(self._name, duration=duration).acquire(blocking=False)
        # The run that this one has waited behind may have had the same due time.
        self._time = datetime.now(timezone.utc)
        with suppress(_NoRun):
            return self._acquire(spec, math.inf)
        return wait_for_lease(self._client, self._name, duration)

    def begin(self, lease: Lease) -> None:
        """Makes the release of a lease from `lock` complete the run, however that ends."""
        if (hold := lease._hold).due_time:
            self._announce(hold)
            hold.is_final = hold.needs_success = True
            hold.default_result = HoldResult.failure(0, "interrupted")

    def take_back(self, lease: Lease) -> None:
        """Undoes `begin` for a run that has not begun, and is left to other processes."""
        hold = lease._hold
        hold.is_final, hold.needs_success, hold.default_result = False, False, None

    def withdraw(self, lease: Lease) -> None:
        """Prepares the release of a lease from `lock` whose run another process has made under an earlier due time.

        Unless the job waits for a later run, the cluster would wait for this one for ever. So it is completed, with a
        result that leaves the state of the job as it is.
        """
        hold = lease._hold
        hold.needs_success = False
        if not hold.due_time:
            return
        record = self._read()
        results = record.lease and record.lease.results
        if not (record.next_due_time and record.next_due_time > hold.due_time):
            self._plan(hold, self._time)
            hold.is_final = True
            hold.result = HoldResult(bool(results and results.failures), message="skipped: another process has run")
            # The result only repeats an earlier failure.
            hold.reporter.stop_cause = "RELEASED"

    def pass_overlapped(self, lease: Lease) -> None:
        """Names the next due time anew at the end of a run, because the framework skips those that fall into it."""
        now, hold = datetime.now(timezone.utc), lease._hold
        if hold.next_run and self._begun < hold.next_run.due_time < now - _SECOND:
            self._plan(hold, now)

    def report(self, result: HoldResult, *, completes: bool = True) -> None:
        """Tells the cluster of a run that has ended without a lease, as far as it listens."""
        try:
            lease = self._acquire(Spec(self._client.namespace, self._name, {}), _REPORT_TIMEOUT)
            if not lease:
                raise NotAcquired("another client holds its lease")
            with lease:
                lease.set_result(result)
                if completes:
                    self._announce(lease._hold, has_ended=True)
                    lease._hold.is_final = True
        except _NoRun:
            pass
        except TenureError as error:
            log.warning("The cluster has no record of the run of %s, so the job may be overdue: %s", self._name, error)

    def _read(self) -> jobs.Record:
        try:
            return self._client._call(jobs.read, self._path).wait()
        except Refused as error:
            # A policy may let this process read only the record of the last run.
            self._refusal = error
            return jobs.Record()

    def _due_time(self, *, keeps_spacing: bool = False) -> datetime:
        """Returns the next due time of the record if this is that run, because the cluster would take it for missed.

        With `keeps_spacing` the next interval counts from the result, so a run that is very late has its own time.
        """
        planned, schedule = self.record.next_due_time, self._schedule
        if planned and planned <= self._time and (end := schedule.after(planned)) and self._time < end:
            shift = (schedule.after(self._time) or end) - end
            delay = min(_MAX_DELAY, (schedule.spacing or end - planned) * _MAX_DELAY_SHARE)
            if not keeps_spacing or shift <= schedule.jitter + delay:
                return planned
        return due_time_of(self._time)

    def _acquire(self, spec: Spec, wait: float) -> Lease | None:
        """Acquires with the due time. The block of the lease does not complete it. Raises _NoRun."""
        due, lease, session = self._due_time(), self.record.lease, self._client._session
        if lease and lease.done_until and due <= lease.done_until:
            raise _NoRun
        spec = Spec(spec.namespace, spec.name, spec.options, due)
        work = campaign(session, spec) if wait == math.inf else acquire(session, spec, wait)
        try:
            hold = Job.call(session, work, lambda it: it and session.release(it)).wait()
        except AlreadyDone:
            raise _NoRun from None
        except (Misuse, Refused) as error:
            if self._path not in _unreported:
                _unreported.add(self._path)
                log.warning("The runs of %s continue, but `tenure jobs` does not show them: %s", self._name, error)
            raise _NoRun from None
        return Lease(session, hold) if hold else None

    def _plan(self, hold: Hold, time: datetime) -> None:
        assert hold.due_time
        hold.next_run = None
        if following := self._schedule.after(time):
            hold.next_run = self._schedule.run_at(max(due_time_of(following), hold.due_time + _SECOND))

    def _announce(self, hold: Hold, *, has_ended: bool = False) -> None:
        """Names the next due time for the completion, and makes this run the one that the record waits for.

        A completion does not replace a later due time, which an extra run or a shorter schedule has made wrong. A
        record without any would never find this run overdue.
        """
        assert hold.due_time
        self._plan(hold, self._time)
        planned, wanted = self.record.next_due_time, hold.next_run and hold.next_run.due_time
        if planned != wanted and (planned > hold.due_time if planned else not has_ended):
            # The run goes on even if another process has changed the record, or the policy forbids this.
            with suppress(TenureError):
                run = self._schedule.run_at(hold.due_time)
                self._client._call(jobs.expect, self._path, hold.holder, self.record, run).wait()


class _NoRun(Exception):
    """The cluster grants no run for a due time, as it does for no second run within one second."""
