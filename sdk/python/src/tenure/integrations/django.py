"""A base for Django management commands that run in only one process at a time."""

from __future__ import annotations

import os
from datetime import datetime, timezone
from typing import Any

from django.conf import settings
from django.core.management.base import BaseCommand, CommandError

from .. import Client, Lease, TenureError, safe_name
from .._current import running_under
from ._records import LastRun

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
    lease: Lease

    def create_parser(self, *args: Any, **kwargs: Any) -> Any:
        """Adds the option `--wait-for-lease`."""
        parser = super().create_parser(*args, **kwargs)
        parser.add_argument("--wait-for-lease", action="store_true", help="Waits while the command runs elsewhere.")
        return parser

    def execute(self, *args: Any, **options: Any) -> Any:
        """Runs the command if this process gets the lease."""
        name = safe_name(self.lease_name or type(self).__module__)
        try:
            with Client(**getattr(settings, "TENURE", {})) as client:
                if lease := self._acquire(client, name, options.get("wait_for_lease", False)):
                    with lease, running_under(lease):
                        if self._is_due(client, name):
                            lease.check()
                            self.lease = lease
                            lease.on_lost(self.on_lease_lost)
                            return super().execute(*args, **options)
        except TenureError as error:
            raise CommandError(str(error)) from error
        if options.get("verbosity", 1) > 1:
            self.stderr.write(f"The command is skipped, because {name} runs elsewhere or has just run.")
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

    def _acquire(self, client: Client, name: str, wait: bool) -> Lease | None:
        if wait:
            return client.election(name, duration=self.lease_duration).campaign()
        return client.lease(name, duration=self.lease_duration).acquire(blocking=False)

    def _is_due(self, client: Client, name: str) -> bool:
        if not self.min_interval:
            return True
        last, now = LastRun(client, name), datetime.now(timezone.utc)
        return (last.time is None or (now - last.time).total_seconds() >= self.min_interval) and last.advance(now)
