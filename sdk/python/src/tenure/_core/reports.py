"""The holder report, which tells the cluster with each release why the holder stopped.

It travels in a header, which replicas ignore if it is malformed, so a report never makes a release fail.
"""

from __future__ import annotations

import asyncio
import time
from concurrent.futures import CancelledError
from datetime import datetime, timezone
from typing import NamedTuple
from urllib.parse import parse_qsl, urlencode

from .clock import Instant

MAX_MESSAGE_BYTES = 256
# A holder that notices its loss more than this many seconds late was paused.
MAX_LATENESS = 1.0
# A program exits with one of these after its work, and with one of those at SIGINT or SIGTERM.
GOOD_EXITS, SIGNAL_EXITS = (None, 0), (130, 143)


class Report(NamedTuple):
    """A report. `duration` is in seconds, and `stop_time` in seconds since 1970."""

    cause: str
    message: str = ""
    duration: float | None = None
    stop_time: float | None = None

    def header(self) -> str:
        """Returns the value of the Tenure-Report header."""
        times = {"duration_ms": self.duration, "stop_time_ms": self.stop_time}
        fields = {"cause": self.cause, **{key: round(it * 1000) for key, it in times.items() if it is not None}}
        return urlencode({**fields, "message": truncated(self.message)} if self.message else fields)


def json_of(header: str) -> dict[str, str]:
    """Returns the report in a header as a message of the API."""
    fields = dict(parse_qsl(header))
    if duration := fields.pop("duration_ms", ""):
        fields["duration"] = f"{int(duration) / 1000:.3f}s"
    if stop_time := fields.pop("stop_time_ms", ""):
        stopped = datetime.fromtimestamp(int(stop_time) / 1000, timezone.utc)
        fields["stopTime"] = stopped.isoformat(timespec="milliseconds").replace("+00:00", "Z")
    return fields


def truncated(message: str) -> str:
    """Returns the part of a message that the cluster keeps, as valid text."""
    return message.encode(errors="replace")[:MAX_MESSAGE_BYTES].decode(errors="ignore")


def missed_deadline(due: float, sent: float | None, give_up: float, now: float) -> tuple[str, float, float]:
    """Returns why no renewal succeeded in time, for how long, and when the holder stopped.

    All SDKs implement this rule, and sdk-tests/reports.json has its cases. Times are seconds.
    """
    window = max(give_up - due, 0)
    if sent is None:
        return "PAUSED", max(now - due, 0), due
    # The rounding keeps floating-point errors from deciding at a boundary.
    if round(sent - due - window / 2, 9) > 0:
        return "PAUSED", sent - due, due
    if round(now - give_up - min(MAX_LATENESS, window / 4), 9) > 0:
        return "PAUSED", now - give_up, give_up
    return "NO_RESPONSE", max(give_up - sent, 0), give_up


class Reporter:
    """Collects the facts for the report of one hold. Like the hold, it has no lock."""

    def __init__(self, due: Instant) -> None:
        # When the first unconfirmed renewal was due, and when it began.
        self.due = due
        self.sent: Instant | None = None
        # The reason code of the last error that a replica has returned since the last renewal.
        self.last_reason = ""
        # False while the application has not received the grant.
        self.is_received = False
        # True if this client has sent a request that reclaims the hold.
        self.is_self_reclaimed = False
        # Why the SDK stopped the work. This outranks how the work then ended.
        self.stop_cause = ""
        # True if the work has run out of memory.
        self.is_memory_exhausted = False
        self._outcome: Report | None = None
        # The only key is None. A dictionary can note the first of several decisions in one step.
        self._headers: dict[None, str] = {}

    def note_error(self, error: Exception) -> None:
        """Notes a failed renewal. Only errors from a replica have a reason."""
        self.last_reason = getattr(error, "reason", "") or self.last_reason

    def note_shutdown(self) -> None:
        """Notes that the application is shutting down, unless its work has ended before."""
        self._outcome = self._outcome or Report("SHUTDOWN")

    def note_work(self, kind: type[BaseException] | None, error: BaseException | None) -> None:
        """Notes the first end of the work. The text of an exception is left out, because it may contain secrets."""
        self.is_memory_exhausted |= isinstance(error, MemoryError)
        if kind is None:
            self._outcome = self._outcome or Report("FINISHED")
        elif issubclass(kind, (KeyboardInterrupt, asyncio.CancelledError, CancelledError)):
            self.note_shutdown()
        elif isinstance(error, SystemExit) and error.code in GOOD_EXITS + SIGNAL_EXITS:
            self.note_shutdown()
        elif isinstance(error, SystemExit) and isinstance(error.code, int):
            self._outcome = self._outcome or Report("FAILED", f"exit code {error.code:d}")
        elif issubclass(kind, (Exception, SystemExit)):
            self._outcome = self._outcome or Report("FAILED", kind.__name__)

    def missed(self, give_up: Instant, now: Instant) -> Report:
        """Returns the report of a hold that is found `now` to have passed its give-up time."""
        due, sent = self.due, self.sent
        elapsed = -now.until(due)
        cause, duration, stopped = missed_deadline(0, due.until(sent) if sent else None, due.until(give_up), elapsed)
        message = self.last_reason if cause == "NO_RESPONSE" else ""
        return Report(cause, message, duration, time.time() - (elapsed - stopped))

    def loss(self, reason: str) -> Report | None:
        """Returns the report of a hold that the cluster has ended."""
        if reason == "RECLAIMED" and not self.is_self_reclaimed:
            return Report("REPLACED")
        return Report("YIELDED") if reason == "PREEMPTED" else None

    def own_end(self, *, has_failed: bool, is_closed: bool, was_asked: bool) -> Report:
        """Returns the report of a hold that this process has ended in time."""
        outcome = self._outcome or Report("RELEASED")
        if self.stop_cause:
            return Report(self.stop_cause)
        if outcome.cause == "FAILED" and not is_closed:
            return outcome
        if has_failed:
            return Report("FAILED", "error")
        if is_closed or outcome.cause == "SHUTDOWN":
            return Report("SHUTDOWN")
        return Report("YIELDED") if was_asked else outcome

    def decide(self, report: Report | None) -> str:
        """Returns the header of the first report that it was given, which is empty if there is nothing to report."""
        return self._headers.setdefault(None, report.header() if report and self.is_received else "")
