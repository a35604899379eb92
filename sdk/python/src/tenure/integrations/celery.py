"""A scheduler with which any number of `celery beat --scheduler tenure` send each task once."""

from __future__ import annotations

from typing import Any

from celery.beat import Scheduler

from .. import Client, TenureError
from .._core.runtime import log
from ._records import LastRun

# The seconds until an entry is tried again after an error of the cluster.
RETRY_DELAY = 1.0


class TenureScheduler(Scheduler):  # type: ignore[misc]
    """A scheduler that keeps the last run of each entry in the cluster, so that a restart begins no interval anew.

    The process that records a run sends its task. The setting `tenure_client` has the arguments of `tenure.Client`,
    and `tenure_beat_name` names the schedule (default: the name of the app).
    """

    def __init__(self, app: Any, *args: Any, **kwargs: Any) -> None:
        self._client = Client(**app.conf.get("tenure_client", {}))
        self._name = app.conf.get("tenure_beat_name") or app.main or "celery"
        self._loaded: set[str] = set()
        super().__init__(app, *args, **kwargs)

    def tick(self, *_: Any, **__: Any) -> float:
        """Sends the tasks that are due, and returns the seconds until the next one."""
        try:
            return float(min([self.max_interval, *map(self._tick_entry, list(self.schedule.values()))]))
        except TenureError as error:
            log.warning("Celery beat sends nothing until the cluster answers: %s", error)
            return RETRY_DELAY

    def close(self) -> None:
        """Closes the scheduler and its client."""
        super().close()
        self._client.close()

    def _tick_entry(self, entry: Any) -> float:
        due, wait = self.is_due(entry)
        if due or entry.name not in self._loaded:
            last = LastRun(self._client, f"{self._name}.{entry.name}")
            if last.time is None:
                # The first interval begins when the first process sees the entry.
                last.advance(entry.last_run_at)
                return 0
            self._loaded.add(entry.name)
            entry.last_run_at = last.time.astimezone(entry.default_now().tzinfo)
            due, wait = self.is_due(entry)
            if due:
                # This connects to the broker, so that a process that has never reached it leaves the run to others.
                producer = self.producer
                if last.advance(entry.default_now()):
                    self.apply_entry(self.reserve(entry), producer=producer)
                return 0
        return float(self.max_interval if wait is None else wait)
