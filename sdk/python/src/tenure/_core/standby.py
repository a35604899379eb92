"""One idle connection to the replica that a holder would use next, so that a failover needs no TLS handshake.

docs/contributing/sdk-rules.md has the rule, which all SDKs share.

Invariant: no call waits for a standby, and its failure never counts against an endpoint.
"""

from __future__ import annotations

import asyncio
import ipaddress
import random
import sys
from collections.abc import Sequence
from contextlib import suppress
from typing import Protocol, TypeVar

from .._errors import TenureError
from .._info import Json
from .http import Connection, Endpoint, Exchange, Request
from .runtime import Coro, Runtime

E = TypeVar("E")

# All durations are seconds. A short-lived command ends before the first delay.
FIRST_DELAY = 2.0, 10.0
# The delay before a later try keeps the handshakes of new standbys out of a failover.
LATER_DELAY = 30.0, 60.0
MAX_DOUBLINGS = 4
REFRESH_DELAY = 60.0, 120.0
MARK_TIMEOUT = 5.0
MAX_PER_PROCESS = 4096
PER_PROCESS_IF_UNKNOWN = 128
MAX_MARKING_BYTES = 1 << 16

_MARK = Request("GET", "/livez", {})


def standby_cap(descriptors: int) -> int:
    """Returns the most standbys of a process with this soft limit of descriptors, which is 0 if it is unknown."""
    return min(descriptors // 8, MAX_PER_PROCESS) if descriptors else PER_PROCESS_IF_UNKNOWN


def standby_backoff(rejections: int) -> int:
    """Returns the factor of the delay after so many consecutive tries that no replica has accepted.

    It grows because each costs a handshake, and a cluster can stay full.
    """
    return 1 << min(max(rejections - 1, 0), MAX_DOUBLINGS)


def is_direct(announced: str, known: Sequence[tuple[str, int]]) -> bool:
    """Tells whether a replica has announced an address of its endpoint, so that no proxy stands between them."""
    host, _, port = announced.rpartition(":")
    try:
        address = ipaddress.ip_address(host.strip("[]")), int(port)
        return any(address == (ipaddress.ip_address(its_host), its_port) for its_host, its_port in known)
    except ValueError:
        return False


def next_standby(others: Sequence[E], failed: E | None) -> E:
    """Returns the endpoint after the one that has failed, or else the first."""
    return others[next((at + 1 for at, it in enumerate(others) if it == failed), 0) % len(others)]


def _descriptor_limit() -> int:
    if sys.platform == "win32":
        return 0
    import resource

    limit = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
    return sys.maxsize if limit == resource.RLIM_INFINITY else limit


def _direct_announcement(exchange: Exchange) -> str:
    """Returns the announcement of a response if that proves a direct TLS connection, and else an empty text."""
    endpoint, announced = exchange.endpoint, exchange.announcement
    if not announced or endpoint.parts.scheme != "https":
        return ""
    return announced if is_direct(announced, [it.target[:2] for it in endpoint.addresses.known]) else ""


class Owner(Protocol):
    """The transport of a client. Its first endpoint is in use, and the second is the next to be tried."""

    endpoints: list[Endpoint]

    @property
    def is_renewing(self) -> bool:
        """Tells whether the client holds a lease."""

    def prefer(self, endpoint: Endpoint | None) -> None:
        """Makes an endpoint the next to be tried. None restores the usual order."""

    def spawn(self, work: Coro[None]) -> asyncio.Task[None]:
        """Starts a task that is cancelled when the client closes."""


class _Marking(Exchange):
    """The request that makes a new connection a standby, or keeps it one. It has no token."""

    def __init__(self, endpoint: Endpoint, connection: Connection | None) -> None:
        super().__init__(endpoint)
        self._connection = connection

    async def _more_headers(self, request: Request) -> list[str]:
        return ["Tenure-Standby: keep"]

    def _unused(self) -> Connection | None:
        return self._connection

    async def _message(self) -> Json:
        while not self._complete and len(self._buffer) <= MAX_MARKING_BYTES:
            await self._read()
        return {}

    def detach(self) -> Connection | None:
        """Returns the connection if another request may follow, and else closes it. It never goes to the pool."""
        connection, self._connection = self._connection, None
        if connection and not (self._complete and self._reusable):
            connection.close()
            return None
        return connection


class StandbyConnection:
    """The standby connection of a client. Only the background thread uses it."""

    def __init__(self, owner: Owner) -> None:
        self._owner = owner
        # The announcement of the last renewal. It is empty unless that has proved a direct connection.
        self._in_use = ""
        self._rejections = 0
        self._task: asyncio.Task[None] | None = None
        # The connection while a renewal may take it, and a future that is done when that time ends.
        self._offered: tuple[Endpoint, Connection, asyncio.Future[None]] | None = None

    def renewed(self, exchange: Exchange) -> None:
        """Notes the response to a renewal."""
        self._in_use = _direct_announcement(exchange) if exchange.endpoint.settings.standby_connection else ""
        if self._offered:
            endpoint, connection, _ = self._offered
            if endpoint is exchange.endpoint or not connection.is_open:
                self._withdraw()
                connection.close()
                self._owner.prefer(None)
        if self._is_wanted() and (not self._task or self._task.done()):
            self._task = self._owner.spawn(self._run())

    def take(self, endpoint: Endpoint) -> Connection | None:
        """Returns the standby, if it leads to this endpoint and is open."""
        if not self._offered:
            return None
        target, connection, _ = self._offered
        if target is not endpoint or not connection.is_open:
            return None
        self._withdraw()
        return connection

    def _withdraw(self) -> None:
        if self._offered:
            self._offered[2].set_result(None)
        self._offered = None

    def _is_wanted(self) -> bool:
        return bool(self._in_use) and self._owner.is_renewing and len(self._owner.endpoints) > 1

    async def _run(self) -> None:
        runtime = Runtime.current()
        tried: Endpoint | None = None
        await asyncio.sleep(random.SystemRandom().uniform(*FIRST_DELAY))
        while self._is_wanted():
            if runtime.standby_connections < standby_cap(_descriptor_limit()):
                runtime.standby_connections += 1
                try:
                    # If the client has moved to the endpoint of the last try, that is not among the others.
                    tried = next_standby(self._owner.endpoints[1:], tried)
                    self._rejections += 1
                    await self._keep(tried)
                finally:
                    runtime.standby_connections -= 1
            await asyncio.sleep(random.SystemRandom().uniform(*LATER_DELAY) * standby_backoff(self._rejections))

    async def _keep(self, endpoint: Endpoint) -> None:
        """Opens a standby, and refreshes it until it is taken, has failed, or is not wanted any more."""
        connection = None
        try:
            while True:
                marking = _Marking(endpoint, connection)
                try:
                    with suppress(TenureError):
                        await marking.send(_MARK, MARK_TIMEOUT)
                finally:
                    connection = marking.detach()
                if not connection or _direct_announcement(marking) in ("", self._in_use):
                    break
                self._rejections = 0
                self._owner.prefer(endpoint)
                withdrawn = asyncio.get_running_loop().create_future()
                self._offered = endpoint, connection, withdrawn
                try:
                    await asyncio.wait([withdrawn], timeout=random.SystemRandom().uniform(*REFRESH_DELAY))
                finally:
                    self._offered, connection = None, None if withdrawn.done() else connection
                if not connection:
                    return
                if not (connection.is_open and self._is_wanted() and endpoint in self._owner.endpoints):
                    break
            # The replica may have failed.
            self._owner.prefer(None)
        finally:
            if connection:
                connection.close()
