"""The clocks that leases are measured with. No other file reads one to decide about a hold.

From each reading to the next, a holder adds up the larger progress of a clock that counts suspend and one that NTP
does not slew. Linux has both, and macOS has one that does both. Elsewhere `time.monotonic` has to do, which may stand
still during suspend.
"""

from __future__ import annotations

import time
from typing import NamedTuple

_RAW = getattr(time, "CLOCK_MONOTONIC_RAW", None)
_BOOT = getattr(time, "CLOCK_BOOTTIME", _RAW)

# The longest sleep of whoever guards a deadline, in seconds. Timers stand still while a machine is suspended.
MAX_SLEEP = 0.25

# The lead of the clock that counts suspend, and the sum of all its rises. The pair is replaced whole and has no lock,
# because signal handlers and forked children read the time as well. A lost update only makes one step of two.
_drift: tuple[int, int] | None = None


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
    """Reads both clocks, and adds to the unslewed one whatever the other has gained on it in any step.

    With the larger total alone, an earlier lead of one clock would hide a later suspend or slew.
    """
    global _drift
    drift = _drift
    # The offset moves only as far as these bounds demand, so that a pause between two readings does not count twice.
    before, boot, after = _read(_RAW), _read(_BOOT), _read(_RAW)
    least, most = boot - after, boot - before
    offset, gained = drift or (least, 0)
    gained += max(0, least - offset)
    _drift = max(least, min(offset, most)), gained
    return Instant(boot, after + gained)


def since(earlier: Instant) -> float:
    """Returns the most seconds that may have passed."""
    return -now().until(earlier)


def _read(clock: int | None) -> int:
    return time.monotonic_ns() if clock is None else time.clock_gettime_ns(clock)
