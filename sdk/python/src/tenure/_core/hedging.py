"""Hedged requests: a late response counts, and a frozen replica costs no lease. See docs/contributing/sdk-rules.md.

Invariant: no attempt is given up for its silence while an answer helps, and each hedge opens at most one more.
"""

from __future__ import annotations

import asyncio
import math
import random
from collections import Counter
from collections.abc import Callable, Sequence
from typing import NamedTuple

from .._errors import NotApplied, OutcomeUnknown, TenureError
from .._info import Json
from . import clock
from .addresses import Address
from .clock import MAX_SLEEP, Instant
from .descriptors import Purpose
from .http import Endpoint, Exchange, Request
from .pacing import USUAL_HEDGES, is_fallback_due, max_backoff
from .runtime import keep
from .transport import MIN_BACKOFF, WARNING_DELAY, Transport


class _Attempt(NamedTuple):
    exchange: Exchange
    sent: Instant
    is_fallback: bool


class HedgedRequest:
    """A request that may be repeated. `time_left` returns the seconds for which an answer still helps.

    `lease_left` is the time that its most urgent lease has left now. With little of it, the request waits less.
    """

    def __init__(
        self, transport: Transport, request: Request, time_left: Callable[[], float], lease_left: float = math.inf
    ) -> None:
        self._transport, self._request, self._time_left = transport, request, time_left
        self._lease_left = lease_left
        self._is_renewal = request.path == "/v1/renew"
        self._begun = clock.now()
        # The open attempts, with the oldest first.
        self._open: dict[asyncio.Task[Json], _Attempt] = {}
        self._tried: Counter[Endpoint] = Counter()
        # The endpoints whose last attempt could not connect.
        self._unreachable: set[Endpoint] = set()
        # The seconds after the beginning at which the first attempt and the retries are due.
        self._due = [0.0]
        self._backoff = MIN_BACKOFF
        self._error: TenureError | None = None

    @property
    def trouble(self) -> TenureError:
        """Returns why there is no answer yet."""
        causes = [
            f"{url} has not responded" for url in sorted({it.exchange.endpoint.url for it in self._open.values()})
        ]
        causes += [str(self._error)] if self._error else []
        text = f"no replica confirmed the request within {clock.since(self._begun):.1f} s: {'; '.join(causes)}"
        return OutcomeUnknown(text, self._error.reason if self._error else "")

    async def send(
        self, interval: float, delays: Sequence[float] = (), on_trouble: Callable[[], object] = lambda: None
    ) -> tuple[Instant, Json]:
        """Returns the first answer, with the time before the sending of its attempt.

        The hedges follow after `delays`, or else after one interval and after one and a half. Raises
        OutcomeUnknown once no time is left, and a refusal unless another attempt is open. `on_trouble` is called
        whenever `trouble` may have news.
        """
        hedges = list(delays or (interval, 1.5 * interval))
        try:
            while (left := self._time_left()) > 0:
                while hedges and hedges[0] <= clock.since(self._begun):
                    hedges.pop(0)
                    # Further hedges would only multiply the retries of attempts that fail at once.
                    if not self._due or len(self._open) + len(self._due) <= USUAL_HEDGES:
                        self._start(left)
                while self._due and self._due[0] <= clock.since(self._begun):
                    self._due.pop(0)
                    self._start(left)
                pause = min(left, MAX_SLEEP, *(due - clock.since(self._begun) for due in self._due + hedges))
                for task in await self._ended_within(pause):
                    if not (error := task.exception()):
                        return self._won(task), task.result()
                    self._failed(task, error)
                    self._fall_back()
                on_trouble()
            raise self.trouble
        finally:
            for task in self._open:
                task.cancel()

    async def _ended_within(self, seconds: float) -> list[asyncio.Task[Json]]:
        """Returns the attempts that have ended, and the answered ones first."""
        if self._open:
            await asyncio.wait(self._open, timeout=seconds, return_when=asyncio.FIRST_COMPLETED)
        else:
            await asyncio.sleep(seconds)
        return sorted((task for task in self._open if task.done()), key=lambda task: task.exception() is not None)

    def _fall_back(self) -> None:
        """Opens a new connection to the only reachable endpoint, if its attempts have been silent for long enough."""
        reachable = [it for it in self._transport.endpoints if it not in self._unreachable]
        silent = [it for it in self._open.values() if it.exchange.endpoint in reachable]
        if self._unreachable and len(reachable) == 1 and silent and (left := self._time_left()) > 0:
            was_slow = self._transport.latency.was_renewal_slow
            if is_fallback_due(len(silent), clock.since(silent[-1].sent), left, was_slow=was_slow):
                self._start(left, reachable[0])

    def _start(self, timeout: float, fallback: Endpoint | None = None) -> None:
        # A replica that has refused may take the next attempt, but one that is silent would swallow it.
        waited_for = [attempt.exchange.endpoint for attempt in self._open.values()]
        endpoint = fallback or min(self._transport.endpoints, key=lambda it: (waited_for.count(it), self._tried[it]))
        self._tried[endpoint] += 1
        silent = [it.exchange.address for it in self._open.values() if it.exchange.endpoint is endpoint]

        def others_first(addresses: list[Address]) -> list[Address]:
            return sorted(addresses, key=silent.count)

        purpose = Purpose.HEDGE if self._open else Purpose.RENEWAL
        exchange = Exchange(endpoint, purpose, others_first if silent else None, lease_left=self._lease_left)
        if self._is_renewal:
            exchange.take_standby = self._transport.standby.take
        attempt = _Attempt(exchange, clock.now(), bool(fallback))
        self._open[keep(asyncio.create_task(self._answer(attempt.exchange, timeout)), set())] = attempt

    async def _answer(self, exchange: Exchange, timeout: float) -> Json:
        try:
            answer = await exchange.send(self._request, timeout)
            await exchange.finish()
            return answer
        finally:
            exchange.close()

    def _won(self, task: asyncio.Task[Json]) -> Instant:
        attempts, (winner, sent, _) = list(self._open.values()), self._open[task]
        if len(attempts) > 1:
            overtaken = attempts[: attempts.index(self._open[task])]
            self._transport.won(winner, [attempt.exchange for attempt in overtaken])
        self._transport.answered(winner.endpoint)
        if self._is_renewal:
            self._transport.standby.renewed(winner)
        return sent

    def _failed(self, task: asyncio.Task[Json], error: BaseException) -> None:
        exchange, _, is_fallback = self._open.pop(task)
        is_temporary = isinstance(error, (NotApplied, OutcomeUnknown))
        if not isinstance(error, TenureError) or not (is_temporary or self._open):
            raise error
        if exchange.blames_standby:
            # The same replica gets a new connection at once.
            self._tried[exchange.endpoint] -= 1
            self._due.insert(0, 0.0)
            return
        self._error = error
        self._transport.failed(exchange, error)
        if exchange.sent:
            self._unreachable.discard(exchange.endpoint)
        else:
            self._unreachable.add(exchange.endpoint)
        if is_fallback:
            return
        pause = random.SystemRandom().uniform(self._backoff / 2, self._backoff)
        self._backoff = min(self._backoff * 2, max_backoff(self._lease_left))
        self._due = sorted([*self._due, clock.since(self._begun) + pause])
        if clock.since(self._begun) >= WARNING_DELAY:
            self._transport.warn("An attempt failed; retrying the request: %s", error)
