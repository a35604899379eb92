"""A base for Django management commands that run in only one process at a time."""

from __future__ import annotations

import argparse
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import datetime, timezone
from typing import Any

from django.conf import settings
from django.core.management.base import BaseCommand, CommandError

from .. import Client, Lease, Misuse, NotAcquired, Run, TenureError, safe_name
from .._core.runtime import log
from .._core.threads import start_real
from .._current import running_under
from .._durations import seconds
from ._records import LastRun
from ._runs import claim_run

# The exit code after a loss, which is EX_TEMPFAIL.
EXIT_LOST = 75


class SingletonCommand(BaseCommand):  # type: ignore[misc]
    """A command whose `handle` runs under `self.lease`. The setting TENURE has the arguments of `tenure.Client`.

    The command does nothing if it runs elsewhere, or stands by with `--wait-for-lease`. Errors of the cluster become
    a CommandError.
    """

    lease_name = ""
    """The name of the lease. Default: the module of the command."""
    lease_duration: float = 15
    """The seconds for which the lease outlives a process that was killed."""
    min_interval: float = 0
    """The seconds after one start in which others are skipped. Cron does not start all hosts at the same time."""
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
                if lease := self._acquire(client, name, options):
                    with lease, running_under(lease), self._turn(client, name, options) as is_ours:
                        if is_ours:
                            lease.check()
                            self.lease = lease
                            self._watch(lease)
                            return super().execute(*args, **options)
        except TenureError as error:
            raise CommandError(str(error)) from error
        message = f"The command is skipped, because {name} runs elsewhere or has just run."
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

    def _acquire(self, client: Client, name: str, options: dict[str, Any]) -> Lease | None:
        if self.at_least_once:
            return self._stand_by(client, name, options)
        if options.get("wait_for_lease"):
            return client.election(name, duration=self.lease_duration).campaign()
        return client.lease(name, duration=self.lease_duration).acquire(blocking=False)

    def _stand_by(self, client: Client, name: str, options: dict[str, Any]) -> Run | None:
        """Returns the run, unless another process completes it, or an earlier run goes on for a whole duration."""
        interval, duration = seconds("min_interval", self.min_interval or 0), seconds("duration", self.lease_duration)
        if interval < 1:
            raise Misuse("at_least_once needs a min_interval of 1 s or more, within which all starts are the same run")
        now = datetime.now(timezone.utc)

        def is_due_after(time: datetime) -> bool:
            return (now - time).total_seconds() >= interval

        check = None if options.get("ignore_min_interval") else is_due_after
        while True:
            try:
                return claim_run(client, name, now, check, timeout=duration, duration=duration)
            except NotAcquired:
                # Processes would pile up behind a command that takes longer than its period.
                lease = None if options.get("wait_for_lease") else client.get(name)
                if lease and lease.held and (not lease.due_time or is_due_after(lease.due_time)):
                    return None

    @contextmanager
    def _turn(self, client: Client, name: str, options: dict[str, Any]) -> Iterator[bool]:
        """Yields whether `min_interval` allows a run, which is then recorded."""
        if self.at_least_once or not seconds("min_interval", self.min_interval or 0):
            yield True
            return
        last, now = LastRun(client, name), datetime.now(timezone.utc)
        with self._taken_back_unless_handled(last):
            yield (options.get("ignore_min_interval") or self._is_due(last, now)) and last.advance(now)

    def _is_due(self, last: LastRun, now: datetime) -> bool:
        def is_due_after(time: datetime) -> bool:
            return (now - time).total_seconds() >= seconds("min_interval", self.min_interval)

        if last.is_ahead_of(now):
            return last.may_be_overruled(now, is_due_after)
        return last.time is None or is_due_after(last.time)

    @contextmanager
    def _taken_back_unless_handled(self, last: LastRun) -> Iterator[None]:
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
                    last.take_back()
            raise
        finally:
            del self.handle
            if own:
                self.handle = own
