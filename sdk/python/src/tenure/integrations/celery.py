"""A scheduler with which any number of `celery beat --scheduler tenure` send each task once."""

from __future__ import annotations

import copy
import math
import signal
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import datetime, timezone
from functools import partial
from typing import Any

from celery.beat import Scheduler
from celery.signals import after_task_publish

from .. import Client, HoldResult, NotAcquired, NotApplied, OutcomeUnknown, safe_name
from .._core.runtime import log
from ._records import LastRun
from ._runs import DueRun, Schedule

# The seconds until an entry is tried again after an error of the cluster.
RETRY_DELAY = 1.0
_UNSENT = "the task was not sent, so its run is left to any process that can send it"
# Beat does not hear how a task ends, so its run is the sending.
_SENT, _NOT_SENT = HoldResult(False, message="sent"), HoldResult.failure(0, "not sent")


class _Progress:
    """What this process knows of one entry."""

    def __init__(self) -> None:
        self.seen: datetime | None = None
        self.is_ahead = self.has_failed = False
        # The record of a run that this process may have written, but has not sent.
        self.unsent: LastRun | None = None
        self._look_at, self._delay = 0.0, math.inf

    def until_next_look(self) -> float:
        """Returns the seconds until the record is read again, although the entry is not due here."""
        return max(self._look_at - time.monotonic(), 0)

    def look_later(self, longest: float, *, soon: bool) -> None:
        """Plans the next look. The pauses double, and begin anew with `soon`."""
        self._delay = min(RETRY_DELAY if soon else self._delay * 2, longest)
        self._look_at = time.monotonic() + self._delay


class TenureScheduler(Scheduler):  # type: ignore[misc]
    """A scheduler that keeps the last run of each entry in the cluster, so that a restart begins no interval anew.

    The process that records a run sends its task, or takes the record back. The setting `tenure_client` has the
    arguments of `tenure.Client`, and `tenure_beat_name` names the schedule (default: the name of the app).

    Each run reports whether its task was sent, and the next due time, so `tenure jobs` shows the entry. A pause there
    skips its runs.

    With the setting `tenure_at_least_once`, a run counts only once the broker has its task. Until then any process
    sends it, also after the death of the one that had begun.
    """

    def __init__(self, app: Any, *args: Any, **kwargs: Any) -> None:
        self._client = Client(**app.conf.get("tenure_client", {}))
        self._name = app.conf.get("tenure_beat_name") or app.main or "celery"
        self._at_least_once = bool(app.conf.get("tenure_at_least_once"))
        self._progress: defaultdict[str, _Progress] = defaultdict(_Progress)
        self._is_unsent = False
        super().__init__(app, *args, **kwargs)

    def tick(self, *_: Any, **__: Any) -> float:
        """Sends the tasks that are due, and returns the seconds until the next one."""
        try:
            return float(min([self.max_interval, *map(self._tick_or_log, list(self.schedule.values()))]))
        except (NotApplied, OutcomeUnknown) as error:
            log.warning("Celery beat sends nothing until the cluster responds: %s", error)
            return RETRY_DELAY
        finally:
            self._disconnect()

    def apply_async(self, entry: Any, *args: Any, **kwargs: Any) -> Any:
        """Sends a task, and notes if that has failed before the broker got it. `apply_entry` only logs errors."""
        published = []

        def note(**_: Any) -> None:
            published.append(True)

        after_task_publish.connect(note)
        try:
            return super().apply_async(entry, *args, **kwargs)
        except Exception:
            self._is_unsent = not published and not self.app.conf.task_always_eager
            raise
        finally:
            after_task_publish.disconnect(note)

    def close(self) -> None:
        """Closes the scheduler and its client."""
        super().close()
        self._client.close()

    def _tick_or_log(self, entry: Any) -> float:
        progress = self._progress[entry.name]
        if progress.has_failed and (wait := progress.until_next_look()):
            return wait
        try:
            wait = (self._tick_until_completed if self._at_least_once else self._tick_entry)(entry, progress)
        except (NotApplied, OutcomeUnknown):
            raise
        except Exception:
            progress.look_later(self.max_interval, soon=not progress.has_failed)
            progress.has_failed = True
            log.exception(
                "The entry %s has failed, and is tried again in %.0f s.", entry.name, progress.until_next_look()
            )
            return progress.until_next_look()
        progress.has_failed = False
        return min(wait, progress.until_next_look())

    def _tick_entry(self, entry: Any, progress: _Progress) -> float:
        self._take_back(progress)
        due, wait = self.is_due(entry)
        if (due and not progress.is_ahead) or not progress.until_next_look():
            last = LastRun(self._client, f"{self._name}.{entry.name}")
            if last.time is None:
                # The first interval begins when the first process sees the entry.
                last.advance(entry.default_now() if progress.is_ahead else entry.last_run_at)
                progress.is_ahead = False
                return 0
            now = entry.default_now()
            entry.last_run_at = last.time.astimezone(now.tzinfo)
            due, wait = self.is_due(entry)
            progress.is_ahead = last.is_ahead_of(now)
            if progress.is_ahead:
                due = last.may_be_overruled(now, lambda since: self._is_due_after(entry, since))
            if due:
                self._send(entry, last, progress)
                return 0
            # The writer of a new record may take it back.
            is_new = last.time != progress.seen and now.timestamp() - last.time.timestamp() < self.max_interval
            progress.look_later(self.max_interval, soon=is_new)
            progress.seen = last.time
        return float(self.max_interval if wait is None else wait)

    def _tick_until_completed(self, entry: Any, progress: _Progress) -> float:
        due, wait = self.is_due(entry)
        if due or not progress.until_next_look():
            run = self._due_run(entry)
            entry.last_run_at = self._last_completed(entry, run).astimezone(entry.default_now().tzinfo)
            due, wait = self.is_due(entry)
            if due and run.record.is_paused:
                entry.last_run_at = entry.default_now()
                wait = self.is_due(entry)[1]
            elif due:
                wait = 0 if self._send_and_complete(entry) else RETRY_DELAY
            progress.look_later(self.max_interval, soon=False)
        return float(self.max_interval if wait is None else wait)

    def _due_run(self, entry: Any) -> DueRun:
        schedule = Schedule(partial(_following, entry))
        return DueRun(self._client, safe_name(f"{self._name}.{entry.name}"), schedule, entry.default_now())

    def _last_completed(self, entry: Any, run: DueRun) -> datetime:
        if (lease := run.record.lease) and lease.done_until:
            # The runs that were due in a pause are not made up.
            resumed, due = run.record.resume_time, Schedule(partial(_following, entry)).after(lease.done_until)
            return resumed if resumed and due and due <= resumed else lease.done_until
        # The first interval begins at the last recorded run, or else when the first process sees the entry.
        last, now = LastRun(self._client, f"{self._name}.{entry.name}"), entry.default_now()
        if last.time and not last.is_ahead_of(now):
            return last.time
        begun: datetime = min(entry.last_run_at, now)
        last.advance(begun)
        return begun

    def _send_and_complete(self, entry: Any) -> bool:
        """Tells whether this process has sent the task. Otherwise another one has, or is doing so."""
        producer = self.producer
        try:
            run = self._due_run(entry).claim(partial(self._is_due_after, entry), timeout=0)
        except NotAcquired:
            return False
        if run:
            with _signals_deferred(), run:
                is_sent = self._publish(entry, producer)
                run.set_result(_SENT if is_sent else _NOT_SENT)
                if not is_sent:
                    raise ConnectionError(_UNSENT)
        return run is not None

    def _is_due_after(self, entry: Any, since: datetime) -> bool:
        entry = copy.copy(entry)
        entry.last_run_at = since.astimezone(entry.default_now().tzinfo)
        return bool(self.is_due(entry)[0])

    def _send(self, entry: Any, last: LastRun, progress: _Progress) -> None:
        # This connects to the broker, so that a process that does not reach it leaves the run to others.
        producer, run = self.producer, self._due_run(entry)
        if run.record.is_paused:
            # The record keeps the run from being made up after the pause.
            last.advance(entry.default_now())
            return
        with _signals_deferred():
            progress.unsent = last
            is_ours = last.advance(entry.default_now())
            if is_ours and not self._publish(entry, producer):
                self._take_back(progress)
                run.report(_NOT_SENT, completes=False)
                raise ConnectionError(_UNSENT)
            progress.unsent = None
            if is_ours:
                run.report(_SENT)

    def _publish(self, entry: Any, producer: Any) -> bool:
        """Tells whether the broker has got the task. Otherwise the entry stays due."""
        self._is_unsent = False
        self.apply_entry(self.reserve(entry), producer=producer)
        if self._is_unsent:
            self.schedule[entry.name] = entry
            self._disconnect()
        return not self._is_unsent

    def _take_back(self, progress: _Progress) -> None:
        if progress.unsent:
            progress.unsent.take_back()
            progress.unsent = None

    def _disconnect(self) -> None:
        """Makes the next run connect anew. A connection that has died in silence would swallow its task."""
        self.__dict__.pop("producer", None)
        if connection := self.__dict__.pop("connection", None):
            with suppress(Exception):
                connection.release()


def _following(entry: Any, last: datetime) -> datetime:
    """Returns the time of the run after one at `last`."""
    remaining = entry.schedule.remaining_estimate(last.astimezone(entry.default_now().tzinfo))
    # The clock is read after the schedule has read it, or else a whole minute would become the second before it.
    following: datetime = entry.default_now().astimezone(timezone.utc) + remaining
    return following


@contextmanager
def _signals_deferred() -> Iterator[None]:
    """Lets the first signal that ends beat wait for the end of a block. A second one is handled at once."""
    handlers: dict[int, Any] = {}
    arrived: list[int] = []

    def restore() -> None:
        while handlers:
            signal.signal(*handlers.popitem())

    def defer(number: int, _: object) -> None:
        arrived.append(number)
        restore()

    # Only the main thread may set handlers, and an embedded beat may run on another.
    with suppress(ValueError):
        for number in (signal.SIGTERM, signal.SIGINT):
            if signal.getsignal(number) is not None:
                handlers[number] = signal.signal(number, defer)
    try:
        yield
    finally:
        restore()
        for arrived_number in arrived:
            signal.raise_signal(arrived_number)
