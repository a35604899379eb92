"""The belief of a holder. Any thread may ask.

Invariant: every answer comes from the clock, and a hold that has once had no time left never has any again.
There is no lock, because signal handlers and greenlets ask as well: the first end that is noted stands.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable
from datetime import datetime
from typing import NamedTuple

from .._errors import Misuse
from .._info import HoldResult
from . import clock
from .bid import Share
from .clock import MAX_SLEEP, Instant
from .guard import UNREGISTERED
from .renewal_policy import postponed, renewal_delay
from .reports import Report, Reporter
from .runtime import log, process
from .threads import Signal

# The seconds for which a grant from the queue lasts without a renewal.
CLAIM_TIMEOUT = 2.0
# The ends that the program has caused itself. Any other is a loss.
_OWN_ENDS = ("RELEASED", "CLOSED", "WORK_FAILED", "STILL_RUNNING")
# After these, the cluster rejects renewals, but keeps the lease for this holder until its release or its deadline.
AWAITING_RELEASE = ("PREEMPTED", "REVOKED")


def safe_duration(duration: float) -> float:
    """Returns the part of a duration that is certain although the clocks of two machines differ."""
    return duration * 0.998 - 0.001


class Terms(NamedTuple):
    """The timing of a hold, in seconds."""

    duration: float
    stop_before: float
    renew_every: float
    # The time between telling the holder and a release that the SDK sends without it, as when a client is closed.
    notice: float = 0

    @staticmethod
    def of(duration: float, stop_before: float | None = None, renew_every: float | None = None) -> Terms:
        """Fills in the defaults. Raises Misuse if the times do not fit together."""
        if not 0.1 <= duration <= 86_400:
            raise Misuse(f"duration must be 0.1 to 86400 seconds, not {duration}")
        duration = round(duration, 3)
        notice = min(duration / 20, 0.25) if stop_before is None else stop_before
        if stop_before is None:
            stop_before = duration / 3
        if not 0 <= stop_before <= duration / 2:
            raise Misuse(f"stop_before must be 0 to {duration / 2} seconds, which is half the duration")
        if renew_every is not None and not 0 < renew_every <= duration / 3:
            raise Misuse(f"renew_every must be above 0 and at most {duration / 3:.3f} seconds, a third of the duration")
        # Two renewals fit into the time until the lease is given up.
        longest = (safe_duration(duration) - stop_before) / 2
        return Terms(duration, stop_before, min(renew_every or duration * 2 / 15, longest), notice)

    def may_act_before_claim(self, valid_for: float, elapsed: float) -> bool:
        """Tells whether enough is left of a grant from the queue. Only a clock that stood still leaves too much."""
        left, whole = round(safe_duration(valid_for) - elapsed, 9), min(self.duration, CLAIM_TIMEOUT)
        return whole / 2 + self.stop_before <= left <= whole


class NextRun(NamedTuple):
    """A due time, and the times by which its run should have begun and ended. None leaves those to the cluster."""

    due_time: datetime
    start_by: datetime | None = None
    finish_by: datetime | None = None


class _End(NamedTuple):
    reason: str
    resigned: bool
    missed: Report | None = None


class Hold:
    """One hold. `sent` is the time before the first send of the request that has granted or claimed it.

    The hold lasts for `valid_for` seconds from then, or else for the duration of its terms.
    """

    def __init__(
        self, namespace: str, name: str, holder: str, token: int, terms: Terms, sent: Instant, valid_for: float = 0
    ) -> None:
        self.namespace, self.name, self.holder, self.token, self.terms = namespace, name, holder, token, terms
        # Only the hold of a sublease has these two.
        self.number: int | None = None
        self.share: Share | None = None
        # Only the hold of a run has these five.
        self.due_time: datetime | None = None
        self.previous_due_time: datetime | None = None
        self.next_run: NextRun | None = None
        self.is_done = False
        # The flag is set if nobody may repeat the run, so that its release completes it unless it `is_done`.
        self.is_final = False
        self.result: HoldResult | None = None
        # The result that the release sends if the work has none.
        self.default_result: HoldResult | None = None
        # The flag is set if work that ends well has a result: for a shard, for a final run, and after failures.
        self.needs_success = False
        # The flag tells whether the holder was asked to yield while the hold lasted.
        self.yields = False
        # The flag is set once a release is sent, or must not be sent any more.
        self.given_back = False
        # None releases after an error unless the hold `has_callback`.
        self.release_on_error: bool | None = None
        # The flag is set once the program has been told that the hold is over, or has asked not to be.
        self.is_end_known = False
        # The flag is set if the SDK calls the work, and so knows when it ends. Closing the client waits for that.
        self.has_callback = False
        # The signal is set when the program has released the hold, or its callback has ended.
        self.work_ended = Signal()
        # The entries of a lock that have not been left. Only a reentrant lock has more than one.
        self.entries: set[object] = set()
        self.last_error: Exception | None = None
        self.published: bytes | None = None
        # The number of the newest data, by which the cluster ignores late attempts.
        self.data_sequence = 0
        self.publishing: asyncio.Lock | None = None
        # A shard has no registration of its own, because that of its worker covers it.
        self.registration = UNREGISTERED
        self.interval = terms.renew_every
        self.reporter = Reporter(sent.plus(terms.renew_every))
        self._give_up = sent.plus(safe_duration(valid_for or terms.duration) - terms.stop_before)
        self._process = process()
        # The only key is None. A dictionary can note the first of several ends in one step.
        self._ends: dict[None, _End] = {}
        self._yield_at: Instant | None = None
        self._over, self._over_or_asked = Signal(), Signal()

    @property
    def own_name(self) -> str:
        """Returns the name under which reads show this hold, which is that of its sublease if it has one."""
        return self.name if self.number is None else f"{self.name}:{self.number}"

    @property
    def resigned(self) -> bool:
        """Tells whether the holder itself has ended the hold in time."""
        return bool(self._ends) and self._ends[None].resigned

    @property
    def inherited(self) -> bool:
        """Tells whether this process is a forked child of the holder."""
        return self._process != process()

    @property
    def deadline(self) -> Instant:
        """Returns the time by which the work must have stopped, if nothing renews the hold."""
        return self._give_up.plus(self.terms.stop_before)

    def remaining(self) -> float:
        """Returns the seconds for which the hold may be relied on."""
        if self.inherited:
            return 0.0
        now, give_up = clock.now(), self._give_up
        if (left := now.until(give_up)) <= 0:
            self._end(_End("NOT_RENEWED", False, None if self._ends else self.reporter.missed(give_up, now)))
        return 0.0 if self._ends else left

    def reason(self) -> str | None:
        """Returns why the hold is over, or None while it lasts."""
        return "FORKED" if self.inherited else None if self.remaining() else self._ends[None].reason

    def reveal(self, is_over: bool) -> bool:
        """Returns an answer for the program, and notes if it tells of the end."""
        if is_over:
            self.is_end_known = True
        return is_over

    def is_loss_unknown(self) -> bool:
        """Tells whether the hold was lost, and the program has not been told."""
        return not self.is_end_known and self.reason() not in (None, "FORKED", *_OWN_ENDS)

    def renewed(self, sent: Instant, duration: float) -> None:
        """Extends the hold, unless the answer comes too late. Only the background thread calls this."""
        if self.remaining():
            self._give_up = max(self._give_up, sent.plus(safe_duration(duration) - self.terms.stop_before))
            self.last_error, self.interval = None, renewal_delay(self.terms.renew_every, duration or math.inf)
            self.reporter.due, self.reporter.last_reason = sent.plus(self.interval), ""

    def postpone(self, sent: Instant) -> Instant:
        """Returns the time of the next renewal after a report of overload. Only the background thread calls this."""
        self.reporter.due = due = sent.plus(postponed(self.interval, 0, sent.until(self._give_up)))
        return due

    def asked_to_yield(self, sent: Instant, yield_in: float | None) -> None:
        """Notes the `yield_in` of an answer, if it has one. Only the background thread calls this."""
        if yield_in is not None and self.remaining():
            self._yield_at = sent.plus(yield_in)
            self.ask_to_yield()

    def ask_to_yield(self) -> None:
        """Tells the holder to finish its work and release. This alone sets no time limit."""
        if self.remaining():
            self.yields = True
            self._over_or_asked.set()

    def yield_in(self) -> float | None:
        """Returns the seconds for which a hold that yields is still renewed, or None if no limit was set."""
        return None if self._yield_at is None else max(0.0, clock.now().until(self._yield_at))

    def end(self, reason: str, *, resigned: bool = False) -> bool:
        """Ends the hold, and tells whether it lasted until now."""
        return self.remaining() > 0 and self._end(_End(reason, resigned))

    def rejected(self, reason: str) -> bool:
        """Does what `end` does, for a reason of the cluster. Only the background thread calls this."""
        # The guard must still end a hold whose process dies while its work stops.
        if reason not in AWAITING_RELEASE:
            self.registration.drop()
        return self.end(reason)

    def report_header(self) -> str:
        """Returns the holder report of a hold that is over. The first call decides it."""
        end, reporter = self._ends[None], self.reporter
        if end.reason not in _OWN_ENDS:
            return reporter.decide(end.missed or reporter.loss(end.reason))
        # A worker that leaves its group asks itself to yield, which sets no time limit.
        has_failed, was_asked = bool(self.result and self.result.failed), self._yield_at is not None
        return reporter.decide(
            reporter.own_end(has_failed=has_failed, is_closed=end.reason == "CLOSED", was_asked=was_asked)
        )

    def give_up_work(self) -> None:
        """Leaves the hold to expire, because its work does not stop. That work is overdue from now on."""
        self.given_back = True
        self.end("STILL_RUNNING")
        self._give_up = min(self._give_up, clock.now().plus(-self.terms.stop_before))

    def signal_end(self) -> None:
        """Wakes those who wait for the end. A repeat reaches those whom a failed allocation has left out."""
        self._over.set()
        self._over_or_asked.set()

    def ended_unnoticed(self) -> None:
        """Notes that the release has found the hold ended by somebody else."""
        if self.resigned:
            self._ends[None] = _End("NOT_HOLDER", False)
            self._log_loss("NOT_HOLDER")

    def is_over(self, *, or_yield: bool = False) -> bool:
        """Tells whether the hold is over. With `or_yield`, here and below, a request to yield counts as well."""
        return not self.remaining() or (or_yield and self.yields)

    def listen(self, listener: Callable[[], object], *, or_yield: bool = False) -> None:
        """Calls a function, which must not block, once the hold is over."""
        if self.remaining():
            self._signal(or_yield).listen(listener)
        else:
            listener()

    def wait(self, timeout: float | None, *, or_yield: bool = False) -> bool:
        """Blocks until the hold is over or the timeout has passed, and tells whether it is over."""
        begun = clock.now()
        while not self.is_over(or_yield=or_yield) and (pause := self._pause(begun, timeout)) > 0:
            self._signal(or_yield).wait(pause)
        return self.is_over(or_yield=or_yield)

    async def ended(self, timeout: float | None = None, *, or_yield: bool = False) -> bool:
        """Does the same as `wait` on any event loop."""
        begun = clock.now()
        while not self.is_over(or_yield=or_yield) and (pause := self._pause(begun, timeout)) > 0:
            await self._signal(or_yield).arrived(pause)
        return self.is_over(or_yield=or_yield)

    def _signal(self, or_yield: bool) -> Signal:
        return self._over_or_asked if or_yield else self._over

    def _pause(self, begun: Instant, timeout: float | None) -> float:
        return min(self.remaining(), MAX_SLEEP, math.inf if timeout is None else timeout - clock.since(begun))

    def _end(self, end: _End) -> bool:
        is_first = self._ends.setdefault(None, end) is end
        self.signal_end()
        if is_first and end.reason not in _OWN_ENDS:
            self._log_loss(end.reason)
        return is_first

    def _log_loss(self, reason: str) -> None:
        log.warning("The lease %s/%s with token %d is lost (%s).", self.namespace, self.own_name, self.token, reason)
