"""Sends the attempts of a renewal or claim as the renewal policy decides, and tells it how they end."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from .._errors import NotApplied, OutcomeUnknown, TenureError
from .._info import Json
from . import clock
from .addresses import Address
from .clock import MAX_SLEEP, Instant
from .descriptors import Purpose
from .http import Endpoint, Exchange, Request
from .renewal_policy import Failed, Load, Race, Schedule, Send
from .runtime import random
from .transport import WARNING_DELAY, Transport


class HedgedRequest:
    """A request that may run twice, and should succeed within `left` seconds. Only a renewal has an `interval`."""

    def __init__(self, transport: Transport, request: Request, left: float, interval: float = 0) -> None:
        self._transport, self._request = transport, request
        self._schedule, self._race = Schedule(transport.age(), left, interval, transport.load), Race()
        # The open attempts in the order of the race, each with the time before its sending.
        self._open: dict[asyncio.Task[Json], tuple[Exchange, Instant]] = {}
        self._error: TenureError | None = None

    @property
    def trouble(self) -> TenureError:
        """Returns why there is no answer yet."""
        causes = sorted({f"{exchange.endpoint.url} has not responded" for exchange, _ in self._open.values()})
        causes += [str(self._error)] if self._error else []
        took = self._transport.age() - self._schedule.begun
        text = f"no replica confirmed the request within {took:.1f} s: {'; '.join(causes)}"
        return OutcomeUnknown(text, self._error.reason if self._error else "")

    async def send(
        self, time_left: Callable[[], float], on_trouble: Callable[[], object] = lambda: None
    ) -> tuple[Instant, Json]:
        """Returns the first answer, with the time before the sending of its attempt.

        Raises OutcomeUnknown once no answer can help, and a refusal unless another attempt is open. `on_trouble` is
        called whenever `trouble` may have news.
        """
        transport, end = self._transport, self._transport.age() + time_left()
        try:
            while True:
                now = transport.age()
                end = min(end, now + time_left())
                if not (step := self._race.step(now, self._schedule, end, transport.endpoints)):
                    self._park()
                    raise self.trouble
                if isinstance(step, Send):
                    self._start(step.endpoint, end - now)
                    continue
                for task in await self._ended_within(min(step.until - now, MAX_SLEEP)):
                    if not (error := task.exception()):
                        return await self._won(task), task.result()
                    self._failed(task, error)
                on_trouble()
        finally:
            for exchange, _ in self._open.values():
                exchange.close()

    async def _ended_within(self, seconds: float) -> list[asyncio.Task[Json]]:
        """Returns the attempts that have ended, and the answered ones first."""
        if self._open:
            await asyncio.wait(self._open, timeout=seconds, return_when=asyncio.FIRST_COMPLETED)
        else:
            await asyncio.sleep(seconds)
        return sorted((task for task in self._open if task.done()), key=lambda task: task.exception() is not None)

    def _start(self, endpoint: Endpoint, timeout: float) -> None:
        silent = [exchange.address for exchange, _ in self._open.values() if exchange.endpoint is endpoint]

        def others_first(addresses: list[Address]) -> list[Address]:
            return sorted(addresses, key=silent.count)

        purpose = Purpose.HEDGE if self._open else Purpose.RENEWAL
        exchange = Exchange(endpoint, purpose, others_first if silent else None)
        exchange.lease_left, exchange.take_standby = self._schedule.left, self._transport.standby.take
        self._open[exchange.start(self._request, timeout)] = exchange, clock.now()

    async def _won(self, task: asyncio.Task[Json]) -> Instant:
        transport, (winner, sent), now = self._transport, self._open[task], self._transport.age()
        load = Load.of_response(now, now - clock.since(sent), self._schedule, task.result().get("overloaded", False))
        await winner.finish()
        if len(exchanges := [exchange for exchange, _ in self._open.values()]) > 1:
            transport.won(winner, exchanges[: exchanges.index(winner)])
        transport.answered(winner.endpoint)
        self._park()
        if self._request.path == "/v1/renew":
            transport.load = load
            transport.standby.renewed(winner)
        return sent

    def _park(self) -> None:
        for exchange, _ in self._open.values():
            exchange.park()

    def _failed(self, task: asyncio.Task[Json], error: BaseException) -> None:
        attempt, (exchange, _), now = list(self._open).index(task), self._open.pop(task), self._transport.age()
        exchange.close()
        if not isinstance(error, TenureError) or not (isinstance(error, (NotApplied, OutcomeUnknown)) or self._open):
            raise error
        self._error = error
        self._transport.failed(exchange, error)
        self._race.failed(now, self._schedule, attempt, Failed(exchange.sent, error.retry_after or 0), random.random())
        if now - self._schedule.begun >= WARNING_DELAY:
            self._transport.warn("An attempt failed; retrying the request: %s", error)
