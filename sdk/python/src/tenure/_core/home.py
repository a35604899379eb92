"""Finds the home of a client: the first of the nearest replicas that answers. See docs/contributing/sdk-rules.md."""

from __future__ import annotations

import math
from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple

from .._errors import TenureError
from .addresses import Address
from .http import Endpoint, Exchange, Request
from .runtime import within

# All durations are seconds. These are the ranges of the time until a search.
FIRST_DELAY = 1.0, 5.0
DELAY_AFTER_FAILURE = 30.0, 60.0
# The time to connect below which no replica is nearer, and by which times may differ among equals.
NEAR = 0.001
CONNECT_TIMEOUT = 1.0
READ_TIMEOUT = 2.0

# Every client may read this namespace.
_READ = Request("GET", "/v1/namespaces/tenure-system/leases", {"pageSize": 1})


class Place(NamedTuple):
    """One address of a URL. A host name may stand for several replicas."""

    endpoint: Endpoint
    address: Address


class Search:
    """One search. `rank` gives the client's own order of URLs and of addresses."""

    def __init__(self, endpoints: list[Endpoint], rank: Callable[[object], float]) -> None:
        self._endpoints, self._rank = endpoints, rank
        self._times: dict[Place, float] = {}
        # The URLs with an address that could not be reached, or has not answered.
        self.failed: set[Endpoint] = set()

    async def run(self) -> Place | None:
        """Returns the home, or None if no replica qualifies."""
        in_use, places = self._endpoints[0], await self._places()
        while place := await self._first_of_nearest(places):
            is_in_use = place.endpoint is in_use and place.address == in_use.addresses.known[0]
            if is_in_use or await _answers(place):
                return place
            self._times[place] = math.inf
            self.failed.add(place.endpoint)
        return None

    async def _places(self) -> list[Place]:
        places = []
        for endpoint in sorted(self._endpoints, key=lambda it: self._rank(it.url)):
            if not endpoint.addresses.known:
                try:
                    await within(READ_TIMEOUT, endpoint.addresses.refresh())
                except OSError:
                    self.failed.add(endpoint)
            places += [Place(endpoint, address) for address in sorted(endpoint.addresses.known, key=self._rank)]
        return places

    async def _first_of_nearest(self, places: list[Place]) -> Place | None:
        times = {}
        for place in places:
            if place not in self._times:
                self._times[place] = await _time_to_connect(place)
            if self._times[place] == math.inf:
                self.failed.add(place.endpoint)
                continue
            times[place] = self._times[place]
            if times[place] <= NEAR:
                break
        return next((place for place, time in times.items() if time <= 1.5 * min(times.values()) + NEAR), None)


async def _time_to_connect(place: Place) -> float:
    shortest = math.inf
    with suppress(OSError):
        for _ in range(2):
            if shortest > NEAR:
                shortest = min(shortest, await within(CONNECT_TIMEOUT, place.address.time_to_connect()))
    return shortest


async def _answers(place: Place) -> bool:
    with suppress(TenureError):
        return bool(await Exchange(place.endpoint, choose=lambda _: [place.address]).ask(_READ, READ_TIMEOUT))
    return False
