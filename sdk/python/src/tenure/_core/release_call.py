"""Hedges a release behind one address, where each attempt may meet the same frozen replica.

Invariant: the usual attempts keep their time, so a hedge never makes a release fail on a slow cluster.
"""

from __future__ import annotations

import asyncio

from .._errors import NotApplied, TenureError
from .._info import Json
from .http import Exchange, Request
from .pacing import SHORT_TIMEOUT, release_hedges
from .runtime import keep
from .transport import Call


class ReleaseCall(Call):
    """The attempts of a release, and their hedges."""

    async def _send(self, exchange: Exchange, request: Request, timeout: float) -> tuple[Exchange, Json]:
        if not (delays := release_hedges(timeout, is_dense=self._transport.hedges_densely)):
            return await super()._send(exchange, request, timeout)
        hedges = {delay: Exchange(exchange.endpoint, choose=list) for delay in delays}
        undecided = set(hedges.values())
        usual = keep(asyncio.create_task(super()._send(exchange, request, timeout)), set())
        others = [
            keep(asyncio.create_task(self._hedge(it, request, delay, undecided)), set()) for delay, it in hedges.items()
        ]
        try:
            done, _ = await asyncio.wait([usual, *others], return_when=asyncio.FIRST_COMPLETED)
            if usual in done:
                return usual.result()
            return done.pop().result()
        finally:
            # Even if the usual attempt has a response, a hedge may have applied the release before it.
            self.in_doubt |= any(hedge.sent for hedge in undecided)
            if not usual.done():
                # It may still connect before the cancellation reaches it.
                usual.add_done_callback(lambda _: exchange.close())
            for task in (usual, *others):
                task.cancel()

    async def _hedge(
        self, exchange: Exchange, request: Request, delay: float, undecided: set[Exchange]
    ) -> tuple[Exchange, Json]:
        """Returns only if it has a response. Leaves `undecided` if it is known to have had no effect."""
        await asyncio.sleep(delay)
        try:
            answer = await exchange.send(request, SHORT_TIMEOUT)
            await exchange.finish()
            return exchange, answer
        except TenureError as error:
            if isinstance(error, NotApplied):
                undecided.remove(exchange)
        finally:
            exchange.close()
        never: asyncio.Future[tuple[Exchange, Json]] = asyncio.Future()
        return await never
