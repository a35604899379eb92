"""A base for Django management commands that run in only one process at a time."""

from __future__ import annotations

import argparse
import os
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from datetime import datetime, timedelta, timezone
from typing import Any

from django.conf import settings
from django.core.management.base import BaseCommand, CommandError

from .. import Client, Lease, Misuse, NotAcquired, NotApplied, OutcomeUnknown, Run, TenureError, safe_name
from .._core.runtime import log
from .._core.threads import start_real
from .._current import running_under
from .._durations import seconds
from ._records import LastRun
from ._runs import DueRun, Schedule, wait_for_lease

# The exit code after a loss, which is EX_TEMPFAIL.
EXIT_LOST = 75


class SingletonCommand(BaseCommand):  # type: ignore[misc]
    """A command whose `handle` runs under `self.lease`. The setting TENURE has the arguments of `tenure.Client`.

    The command does nothing if it runs elsewhere, or stands by with `--wait-for-lease`. Errors of the cluster become
    a CommandError. With `min_interval` or `max_interval` it is a job, which `tenure jobs` shows and pauses.
    """

    lease_name = ""
    """The name of the lease. Default: the module of the command."""
    lease_duration: float = 15
    """The seconds for which the lease outlives a process that was killed."""
    min_interval: float = 0
    """The seconds after one start in which others are skipped. Cron does not start all hosts at the same time."""
    max_interval: float = 0
    """The seconds after one start by which the next is due, so that the job can be overdue. 0 means never."""
    at_least_once: bool = False
    """True if a start counts for `min_interval` only once `handle` has returned. The other starts stand by for that."""
    lease: Lease

    def create_parser(self, *args: Any, **kwargs: Any) -> Any:
        """Adds the options `--wait-for-lease` and `--ignore-min-interval`."""
        parser = super().create_parser(*args, **kwargs)
        parser.add_argument("--wait-for-lease", action="store_true", help="Waits while the command runs elsewhere.")
        # Without a default, `handle` gets no new option unless it is given.
        text = "Runs although the command has just run."
        parser.add_argument("--ignore-min-interval", action="store_true", default=argparse.SUPPRESS, help=text)
        return parser

    def execute(self, *args: Any, **options: Any) -> Any:
        """Runs the command if this process gets the lease."""
        name = safe_name(self.lease_name or type(self).__module__)
        try:
            with Client(**getattr(settings, "TENURE", {})) as client:
                lease, due = self._acquire(client, name, options)
                if lease:
                    with lease, running_under(lease), self._turn(client, lease, due, options) as is_ours:
                        if is_ours:
                            lease.check()
                            self.lease = lease
                            self._watch(lease)
                            return super().execute(*args, **options)
                        # The end of the block would report a success.
                        lease._hold.needs_success = False
                        if due:
                            due.withdraw(lease)
        except TenureError as error:
            raise CommandError(str(error)) from error
        message = f"The command is skipped, because {name} runs elsewhere, has just run or is paused."
        log.info("%s", message)
        # Cron would mail the message from all hosts but one.
        if options.get("verbosity", 1) > 1 or (self._called_from_command_line and sys.stderr and sys.stderr.isatty()):
            self.stderr.write(message)
        return None

    def on_lease_lost(self) -> None:
        """Ends the process at once, because nothing else stops a thread in time. It is called on another thread.

        Does nothing under `call_command`, where the process is not ours: then `handle` must check `self.lease`.
        """
        if self._called_from_command_line:
            try:
                os.write(2, f"The command ends, because it has lost {self.lease!r}.\n".encode())
            finally:
                os._exit(EXIT_LOST)

    def _watch(self, lease: Lease) -> None:
        # A greenlet could not end a command that blocks its hub.
        lease._at_loss(lambda: lease._session.runtime.standby.call(self.on_lease_lost, "tenure-lost", start_real))

    def _acquire(self, client: Client, name: str, options: dict[str, Any]) -> tuple[Lease | None, DueRun | None]:
        """Returns the lease unless the command is skipped, and the run that is to begin under it."""
        waits = bool(options.get("wait_for_lease"))
        if self.at_least_once:
            return self._stand_by(client, name, options), None
        if self.min_interval or self.max_interval:
            # A standby waits through an outage.
            with suppress(*((NotApplied, OutcomeUnknown) if waits else ())):
                due = self._due_run(client, name, datetime.now(timezone.utc))
                would_wait = waits and due.record.lease and due.record.lease.held
                if not would_wait and self._has_just_run(client, name, options):
                    return None, None
                return due.lock(seconds("duration", self.lease_duration), waits=waits), due
        if waits:
            return wait_for_lease(client, name, self.lease_duration), None
        return client.lease(name, duration=self.lease_duration).acquire(blocking=False), None

    def _has_just_run(self, client: Client, name: str, options: dict[str, Any]) -> bool:
        """Tells before the acquire that a start is skipped, because the cluster counts each grant as a run."""
        if options.get("ignore_min_interval") or not seconds("min_interval", self.min_interval or 0):
            return False
        last, now = LastRun(client, name), datetime.now(timezone.utc)
        return not last.is_ahead_of(now) and not self._is_due(last, now)

    def _due_run(self, client: Client, name: str, time: datetime) -> DueRun:
        interval = timedelta(seconds=seconds("max_interval", self.max_interval or 0))
        spacing = timedelta(seconds=seconds("min_interval", self.min_interval or 0))
        return DueRun(client, name, Schedule(lambda last: last + interval if interval else None, spacing=spacing), time)

    def _stand_by(self, client: Client, name: str, options: dict[str, Any]) -> Run | None:
        """Returns the run, unless another process completes it, or an earlier run goes on for a whole duration."""
        interval, duration = seconds("min_interval", self.min_interval or 0), seconds("duration", self.lease_duration)
        if interval < 1:
            raise Misuse("at_least_once needs a min_interval of 1 s or more, within which all starts are the same run")
        now = datetime.now(timezone.utc)

        def is_due_after(time: datetime) -> bool:
            return (now - time).total_seconds() >= interval

        # Existing jobs are stored under a name that was made safe twice.
        name = safe_name(name)
        check = None if options.get("ignore_min_interval") else is_due_after
        while True:
            try:
                return self._due_run(client, name, now).claim(check, timeout=duration, duration=duration)
            except NotAcquired:
                # Processes would pile up behind a command that takes longer than its period.
                lease = None if options.get("wait_for_lease") else client.get(name)
                if lease and lease.held and (not lease.due_time or is_due_after(lease.due_time)):
                    return None

    @contextmanager
    def _turn(self, client: Client, lease: Lease, due: DueRun | None, options: dict[str, Any]) -> Iterator[bool]:
        """Yields whether `min_interval` allows a run, which is then recorded."""
        if self.at_least_once or not seconds("min_interval", self.min_interval or 0):
            if due:
                due.begin(lease)
            yield True
            return
        last, now = LastRun(client, lease.name), datetime.now(timezone.utc)

        def take_back() -> None:
            # No work has begun, so another host need not wait for the expiry.
            lease._hold.release_on_error = True
            if due:
                due.take_back(lease)
            last.take_back()

        with self._taken_back_unless_handled(take_back):
            is_ours = (options.get("ignore_min_interval") or self._is_due(last, now)) and last.advance(now)
            if is_ours and due:
                due.begin(lease)
            yield is_ours

    def _is_due(self, last: LastRun, now: datetime) -> bool:
        def is_due_after(time: datetime) -> bool:
            return (now - time).total_seconds() >= seconds("min_interval", self.min_interval)

        if last.is_ahead_of(now):
            return last.may_be_overruled(now, is_due_after)
        return last.time is None or is_due_after(last.time)

    @contextmanager
    def _taken_back_unless_handled(self, take_back: Callable[[], None]) -> Iterator[None]:
        """Leaves the run to other hosts if this one fails before `handle`, as it does at a failed system check."""
        handle, own = self.handle, vars(self).get("handle")  # type: ignore[has-type]
        has_begun = False

        def begin(*args: Any, **options: Any) -> Any:
            nonlocal has_begun
            has_begun = True
            return handle(*args, **options)

        self.handle = begin
        try:
            yield
        except BaseException:
            if not has_begun:
                with suppress(TenureError):
                    take_back()
            raise
        finally:
            del self.handle
            if own:
                self.handle = own
