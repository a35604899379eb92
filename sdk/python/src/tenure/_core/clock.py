"""The clocks that leases are measured with. No other file reads one to decide about a hold.

A holder takes the larger progress of a clock that counts suspend and one that NTP does not slew. Linux has both, and
macOS has one that does both. Elsewhere `time.monotonic` has to do, which may stand still during suspend.
"""

from __future__ import annotations

import time
from typing import NamedTuple

_RAW = getattr(time, "CLOCK_MONOTONIC_RAW", None)
_BOOT = getattr(time, "CLOCK_BOOTTIME", _RAW)

# The longest sleep of whoever guards a deadline, in seconds. Timers stand still while a machine is suspended.
MAX_SLEEP = 0.25


class Instant(NamedTuple):
    """The readings of both clocks at one time, in nanoseconds."""

    boot: int
    raw: int

    def plus(self, seconds: float) -> Instant:
        """Returns the readings that many seconds later."""
        nanoseconds = round(seconds * 1e9)
        return Instant(self.boot + nanoseconds, self.raw + nanoseconds)

    def until(self, later: Instant) -> float:
        """Returns the seconds that are certainly left. They are negative once either clock has passed `later`."""
        return min(later.boot - self.boot, later.raw - self.raw) / 1e9


def now() -> Instant:
    """Reads both clocks."""
    return Instant(_read(_BOOT), _read(_RAW))


def since(earlier: Instant) -> float:
    """Returns the most seconds that may have passed."""
    return -now().until(earlier)


def _read(clock: int | None) -> int:
    return time.monotonic_ns() if clock is None else time.clock_gettime_ns(clock)
