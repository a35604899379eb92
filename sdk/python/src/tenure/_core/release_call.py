"""Hedges a release behind one address, where each attempt may meet the same frozen replica.

Invariant: the usual attempts keep their time, so a hedge never makes a release fail on a slow cluster.
"""

from __future__ import annotations

import asyncio

from .._errors import NotApplied
from .._info import Json
from . import clock
from .http import Exchange, Request
from .pacing import SHORT_TIMEOUT, release_hedges
from .runtime import keep
from .transport import Call

# The most hedges that a client has in progress, because each opens a connection.
MAX_HEDGES = 32


class ReleaseCall(Call):
    """The attempts of a release, and their hedges."""

    async def _send(self, exchange: Exchange, request: Request, timeout: float) -> tuple[Exchange, Json]:
        transport, begun = self._transport, clock.now()
        usual = keep(asyncio.create_task(exchange.send(request, timeout)), set())
        try:
            for delay in release_hedges(timeout, is_dense=len(transport.endpoints) == 1 and transport.load.is_light):
                await asyncio.wait([usual], timeout=delay - clock.since(begun))
                if usual.done():
                    break
                if len(transport.release_hedges) >= MAX_HEDGES:
                    continue
                hedge = Exchange(exchange.endpoint, choose=list)
                task = keep(hedge.start(request, SHORT_TIMEOUT), transport.release_hedges)
                try:
                    await asyncio.wait([usual, task], timeout=SHORT_TIMEOUT, return_when=asyncio.FIRST_COMPLETED)
                    if not task.done():
                        hedge.park()
                    elif not task.exception():
                        await hedge.finish()
                        exchange.park()
                        return hedge, task.result()
                finally:
                    # Even if the usual attempt has a response, a hedge may have applied the release before it.
                    self.in_doubt |= hedge.sent and not (task.done() and isinstance(task.exception(), NotApplied))
                    hedge.close()
            return exchange, await usual
        finally:
            usual.cancel()
