"""The time that a call of the store may take.

Patroni demotes a primary only between calls, and one turn of its loop makes any number of them. So together they must
end before the leader key does, or the primary would go on beside its successor.
"""

from __future__ import annotations

import threading

from ..._core import clock

# The part of the ttl that is left for the demotion, and the part that a call gets at least.
DEMOTION_SHARE = 1 / 10
LEAST_SHARE = 1 / 40
# The seconds for which Patroni in failsafe mode asks members that are silent, before it demotes: two attempts of 2 s.
FAILSAFE_CHECK_SECONDS = 4


class Budget:
    """What the calls of one node have shown. Any thread may use it."""

    def __init__(self) -> None:
        # The flag is set from a call without an answer until the next success.
        self.is_cut_off = False
        self._hold: tuple[clock.Instant, float] | None = None
        self._loop = 0

    def seconds(self, retry_timeout: float) -> float:
        """Returns the time for the next operation."""
        if not (hold := self._hold):
            return retry_timeout
        demote_at, least = hold
        return min(retry_timeout, max(clock.now().until(demote_at), least))

    def leads(self, sent: clock.Instant, ttl: float, *, is_failsafe: bool) -> None:
        """Notes that the leader key lasts for `ttl` seconds from then. Patroni's loop is the caller."""
        reserve = ttl * DEMOTION_SHARE + (FAILSAFE_CHECK_SECONDS if is_failsafe else 0)
        self._hold = sent.plus(ttl - reserve), ttl * LEAST_SHARE
        self._loop = threading.get_ident()

    def follows(self) -> None:
        """Notes that this node does not have the leader key."""
        self._hold = None

    def reported_outage(self) -> None:
        """Notes that the caller gets a DCSError, at which the loop demotes the primary or enters failsafe mode."""
        if (hold := self._hold) and threading.get_ident() == self._loop and clock.since(hold[0]) >= 0:
            self.follows()
