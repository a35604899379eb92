"""Finds the nearest replicas by the time to connect. docs/sdks.md has the rule, which all SDKs share."""

from __future__ import annotations

import asyncio
import math

from .http import Endpoint

# All durations are seconds.
FIRST_DELAY = 1.0
DELAY_AFTER_FAILURE = 60.0
# The time to connect below which no replica is nearer, and by which times may differ among equals.
NEAR = 0.001
# The number of connections of which the fastest counts, the pause between them, and the time for one.
SAMPLES = 5
PAUSE = 0.02
CONNECT_TIMEOUT = 1.0


async def among(endpoints: list[Endpoint]) -> Endpoint:
    """Returns the first endpoint that is about as near as the nearest one."""
    own = await _time_to_connect(endpoints[0])
    if not NEAR < own < math.inf:
        return endpoints[0]
    times = [own] + [await _time_to_connect(endpoint) for endpoint in endpoints[1:]]
    return next(endpoints[at] for at, time in enumerate(times) if time <= 1.5 * min(times) + NEAR)


async def _time_to_connect(endpoint: Endpoint) -> float:
    shortest = math.inf
    for _ in range(SAMPLES):
        await asyncio.sleep(PAUSE)
        try:
            shortest = min(shortest, await asyncio.wait_for(endpoint.addresses.time_to_connect(), CONNECT_TIMEOUT))
        except (OSError, asyncio.TimeoutError):
            return math.inf
        if shortest <= NEAR:
            break
    return shortest
