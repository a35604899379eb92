"""One term of leadership, as the work of `run_until` sees it."""

from __future__ import annotations

from .._core import clock
from .._core.bid import successor_field
from .._core.clock import MAX_SLEEP
from .._core.hold import Hold
from .._core.keepalive import lost_error
from .._core.results import set_result
from .._core.session import Job, Session
from .._core.threads import Signal
from .._info import HoldResult
from .._names import as_bytes


class BaseTerm:
    """One term of the candidate `holder` in the election `name`. Send its fencing `token` with every write."""

    def __init__(self, session: Session, hold: Hold) -> None:
        self.namespace, self.name, self.holder, self.token = hold.namespace, hold.name, hold.holder, hold.token
        self._session, self._hold = session, hold
        hold.reporter.is_received = True
        self._reason: str | None = None
        self._cancelled = Signal()
        self._successor = ""

    def __repr__(self) -> str:
        return f"<Term {self.namespace}/{self.name} token={self.token} {self.cancel_reason or 'LEADING'}>"

    @property
    def is_leader(self) -> bool:
        """Tells whether this process leads, by the clock. During a shutdown it stays true until the work returns."""
        return self.remaining() > 0

    @property
    def cancel_reason(self) -> str | None:
        """Returns why the work must stop: SHUTDOWN, UNHEALTHY, YIELDED or a `Lease.lost_reason`. Reads the clock."""
        return self._reason or ("YIELDED" if self._hold.yields else self._hold.reason())

    @property
    def yield_in(self) -> float | None:
        """Returns the seconds after which renewals are rejected, or None unless the cluster has asked for a yield."""
        return self._hold.yield_in()

    def remaining(self) -> float:
        """Returns the seconds for which this process leads if no renewal succeeds. 0 is final."""
        return self._hold.remaining()

    def set_result(self, result: HoldResult) -> None:
        """Says how the work went. The release sends the result after the work has returned."""
        set_result(self._hold, result)

    def set_successor(self, holder: str) -> None:
        """Names the candidate that leads next if it is waiting when the work has returned."""
        successor_field(holder)
        self._successor = holder

    def check(self) -> None:
        """Raises LeaseLost unless this process leads."""
        if not self.is_leader:
            raise lost_error(self._hold)

    def _cancel(self, reason: str) -> None:
        self._reason = self.cancel_reason or reason
        self._cancelled.set()

    def _pause(self, begun: clock.Instant, timeout: float | None) -> float:
        """Returns the seconds until a wait for the cancellation must read the clock again, or 0 if it is over."""
        if self.cancel_reason:
            return 0.0
        left = MAX_SLEEP if timeout is None else timeout - clock.since(begun)
        return max(0.0, min(left, self._hold.remaining(), MAX_SLEEP))

    def _publish(self, data: str | bytes) -> Job[None]:
        self.check()
        return Job.call(self._session, self._session.keepalive.publish(self._hold, as_bytes(data)))


class BaseCancelled:
    """The signal that the work must stop."""

    def __init__(self, term: BaseTerm) -> None:
        self._term = term

    def is_set(self) -> bool:
        """Tells whether the work must stop. Reads the clock."""
        return self._term.cancel_reason is not None

    __bool__ = is_set
