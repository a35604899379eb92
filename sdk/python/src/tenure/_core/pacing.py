"""The timing of attempts, and of a watch's contact. See docs/contributing/sdk-rules.md. Nothing here reads a clock."""

from __future__ import annotations

from .clock import Instant

# All durations are seconds. The attempt timeout doubles after this many silent attempts in a row.
SILENCES_UNTIL_SLOW = 3
# Behind one address, a stream that had opened within FAST_OPEN reconnects with short attempts first.
FAST_OPEN = 0.5
SHORT_ATTEMPTS = 6
SHORT_TIMEOUT = 1.0
# New streams begin with short attempts too, for this long after such a break or until a slow response.
SHORT_PERIOD = 30.0
# The delays that follow from the time that a lease has left stay within these bounds.
MIN_URGENT_DELAY = 0.01
MAX_URGENT_DELAY = 0.25
CONTACT_AFTER_RESPONSE = 12.0
CONTACT_AFTER_FAILURE = 5.0


def max_backoff(left: float) -> float:
    """Returns the longest wait for the name server, if a renewal began with this much time left."""
    return min(max(left / 10, MIN_URGENT_DELAY), MAX_URGENT_DELAY)


def next_address_delay(left: float) -> float:
    """Returns the time after which the next address of a name is tried beside one that is silent, as in RFC 8305."""
    return min(max(left / 4, MIN_URGENT_DELAY), MAX_URGENT_DELAY)


def release_hedges(timeout: float, *, is_dense: bool) -> list[float]:
    """Returns the times of the hedges of an attempt to release, counted from that attempt."""
    delays = (number * SHORT_TIMEOUT for number in range(1, SHORT_ATTEMPTS + 1))
    return [delay for delay in delays if is_dense and delay < timeout]


class Latency:
    """What a client has recently seen of response times."""

    def __init__(self) -> None:
        self.silences = 0
        self.short_until: Instant | None = None
        self._last_silence: Instant | None = None

    def note_silence(self, sent: Instant, at: Instant) -> None:
        """Counts a silent attempt. Those that overlap count once, because one frozen replica explains them all."""
        if not self._last_silence or sent.until(self._last_silence) <= 0:
            self.silences, self._last_silence = self.silences + 1, at


class Pace:
    """The timeouts of the attempts of one call. `usual` is the configured one."""

    def __init__(self, latency: Latency, usual: float) -> None:
        self.usual = usual
        self.is_short = self.has_worked = self._has_begun = self._opened_fast = False
        self._latency = latency
        self._short_attempts = 0

    def begin(self, at: Instant, left: float, *, is_stream: bool) -> float:
        """Returns the timeout of the next attempt of a call that has this much time left."""
        if is_stream and not self._has_begun and at.until(self._latency.short_until or at) > 0:
            self._short_attempts = SHORT_ATTEMPTS
        self._has_begun = True
        self.is_short = self._short_attempts > 0
        if self.is_short:
            self._short_attempts -= 1
            timeout = min(self.usual, SHORT_TIMEOUT)
        else:
            timeout = 2 * self.usual if self._latency.silences >= SILENCES_UNTIL_SLOW else self.usual
        # A stream must outlast the change to slow responses, so its last attempt is not cut short.
        return timeout if self.has_worked else min(timeout, left)

    def answered(self, took: float) -> None:
        """Notes the first message of an attempt, or an error from a replica."""
        self._opened_fast = took <= FAST_OPEN
        if took > SHORT_TIMEOUT:
            self._latency.short_until = None
        if took < self.usual:
            self._latency.silences = 0

    def broke(self, at: Instant, *, has_one_address: bool) -> None:
        """Notes the failure of an open stream."""
        self.has_worked = True
        self._short_attempts = SHORT_ATTEMPTS if has_one_address and self._opened_fast else 0
        if self._short_attempts:
            self._latency.short_until = at.plus(SHORT_PERIOD)


class Contact:
    """The time until which a watch counts as current."""

    def __init__(self, at: Instant) -> None:
        self.lost_at = at.plus(CONTACT_AFTER_RESPONSE)

    def is_current(self, at: Instant) -> bool:
        """Tells whether the watch has contact."""
        return at.until(self.lost_at) > 0

    def failed(self, at: Instant) -> None:
        """Notes a failed attempt or a broken stream."""
        self.lost_at = min(self.lost_at, at.plus(CONTACT_AFTER_FAILURE))

    def heard(self, at: Instant, *, is_stale: bool, is_behind: bool) -> None:
        """Notes a response. One that comes before the missed changes keeps contact, but does not restore it."""
        if is_stale:
            self.failed(at)
        elif self.is_current(at) or not is_behind:
            self.lost_at = at.plus(CONTACT_AFTER_RESPONSE)
