"""The local state of a candidate, for metrics and health checks.

Invariant: the state is computed from the clock at each query. There is no lock, because signal handlers ask as well.
"""

from __future__ import annotations

import asyncio
import weakref
from dataclasses import dataclass
from typing import Any, Literal

from .._core import clock
from .._core.guard import Guard
from .._core.hold import Hold
from .._errors import StuckLeader, TenureError


@dataclass(frozen=True)
class ElectionStatus:
    """A snapshot of a candidate."""

    state: Literal["idle", "campaigning", "leading", "stopping", "unhealthy"]
    """`stopping` means that the lease is lost, and its work has not ended yet."""
    token: int | None
    """The fencing token, while the candidate leads."""
    remaining: float
    """The seconds for which it leads if no renewal succeeds. It is 0 unless it leads."""
    terms: int
    """The number of terms that it has begun."""
    last_error: TenureError | None
    """Why its last attempt to campaign failed. It is cleared when the candidate is queued or elected."""
    guarded: bool = False
    """True if the candidate registers with `tenure guard`, and the guard has confirmed that it watches this process."""


class Tracker:
    """What the calls of one election have done in one process."""

    def __init__(self, guard: Guard | None = None) -> None:
        self._guard = guard
        # The flag is set if the guard had no room for the newest request.
        self.is_unregistered = False
        # The releases of its abandoned requests that are on their way. Only the background thread uses them.
        self.withdrawals: set[asyncio.Task[Any]] = set()
        self.is_campaigning = self.is_unhealthy = False
        self._terms = 0
        # There are several only if stuck work has outlived its term. A lease that nobody refers to has no work.
        self._holds: tuple[weakref.ref[Hold], ...] = ()
        self.last_error: TenureError | None = None
        self.was_accepted = False

    def note_accepted(self) -> None:
        """Notes that the cluster has queued or elected the candidate."""
        self.last_error, self.was_accepted = None, True

    def begin_term(self, hold: Hold) -> None:
        """Shows the candidate as the leader. `on_stopped` must follow."""
        self._holds = tuple(map(weakref.ref, [*self._working(), hold]))
        self._terms += 1
        self.is_campaigning = False

    def status(self) -> ElectionStatus:
        """Returns the present state."""
        holds = self._working()
        guarded = bool(self._guard and self._guard.is_guarded and not self.is_unregistered)
        rest = self._terms, self.last_error, guarded
        if holds and (remaining := holds[-1].remaining()):
            return ElectionStatus("leading", holds[-1].token, remaining, *rest)
        if self.is_campaigning:
            return ElectionStatus("campaigning", None, 0.0, *rest)
        if holds:
            return ElectionStatus("stopping", None, 0.0, *rest)
        return ElectionStatus("unhealthy" if self.is_unhealthy else "idle", None, 0.0, *rest)

    def check_health(self, tolerance: float) -> None:
        """Raises StuckLeader if work has outlived its lease by more than `tolerance` seconds."""
        for hold in self._working():
            if (overdue := clock.since(hold.deadline)) > tolerance:
                raise StuckLeader(
                    f"the lease with token {hold.token} ended {overdue:.1f} s ago, but its work is still running; "
                    "restart this process"
                )

    def _working(self) -> list[Hold]:
        holds = (reference() for reference in self._holds)
        return [hold for hold in holds if hold and not hold.inherited and not hold.work_ended.is_set]
