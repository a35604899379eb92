"""One idle connection to the replica that a holder would use next, so that a failover needs no TLS handshake.

docs/contributing/sdk-rules.md has the rule, which all SDKs share.

Invariant: no call waits for a standby, and its failure never counts against an endpoint.
"""

from __future__ import annotations

import asyncio
import ipaddress
import sys
from collections.abc import Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, TypeVar

from .._errors import TenureError
from .descriptors import Purpose
from .http import BROKEN, Connection, Endpoint, Exchange, Request
from .runtime import Runtime, random, within

if TYPE_CHECKING:
    from .transport import Transport

E = TypeVar("E")

# All durations are seconds. A short-lived command ends before the first delay.
FIRST_DELAY = 2.0, 10.0
# The delay before a later try keeps the handshakes of new standbys out of a failover.
LATER_DELAY = 30.0, 60.0
SPARE_DELAY = 1.0, 2.0
MAX_DOUBLINGS = 4
REFRESH_DELAY = 60.0, 120.0
MARK_TIMEOUT = 5.0
MAX_PER_PROCESS = 4096
PER_PROCESS_IF_UNKNOWN = 128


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


def _direct_announcement(connection: Connection) -> str:
    """Returns the announcement of a response if that proves a direct TLS connection, and else an empty text."""
    endpoint, announced = connection.endpoint, connection.announcement
    known = [it.target[:2] for it in endpoint.addresses.known]
    return announced if announced and endpoint.is_secure and is_direct(announced, known) else ""


class StandbyConnection:
    """The standby connection of a client. Only the background thread uses it."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        # The announcement of the last renewal. It is empty unless that has proved a direct connection.
        self._in_use = ""
        self._connection: Connection | None = None
        self._is_marking = False
        # The endpoint of the last try, and the number of consecutive tries that no replica has accepted.
        self._tried: Endpoint | None = None
        self._rejections = 0
        # The next refresh or try, for as long as a standby is wanted.
        self._task: asyncio.Task[None] | None = None

    def renewed(self, exchange: Exchange) -> None:
        """Notes the response to a renewal. If the load is light, a spare becomes the standby, and the others end."""
        transport, connection = self._transport, self._connection
        self._in_use = _direct_announcement(exchange.connection) if transport.settings.standby_connection else ""
        if connection and not self._is_marking and (connection.endpoint is exchange.endpoint or not connection.is_idle):
            self.discard()
        while transport.load.is_light and (spare := transport.parked.take()):
            if self._is_wanted() and spare.endpoint in transport.endpoints[1:] and self._adopt(spare):
                transport.prefer(spare.endpoint)
                self._plan(SPARE_DELAY)
            else:
                spare.close()
        if not self._task or self._task.done():
            self._plan(FIRST_DELAY)

    def take(self, endpoint: Endpoint) -> Connection | None:
        """Returns the standby, if it leads to this endpoint and is open."""
        connection = None if self._is_marking else self._connection
        return self._end() if connection and connection.endpoint is endpoint and connection.is_idle else None

    def discard(self) -> None:
        """Closes a standby that no renewal has taken. Its replica may have failed, and so loses its preference."""
        if connection := self._end():
            connection.close()
            self._transport.prefer(None)

    def _is_wanted(self) -> bool:
        return bool(self._in_use and self._transport.holds) and len(self._transport.endpoints) > 1

    def _adopt(self, connection: Connection) -> bool:
        """Begins a try with a connection, unless the client has a standby or the process has too many."""
        standbys = Runtime.current().standby_connections
        if self._connection or len(standbys) >= standby_cap(_descriptor_limit()):
            return False
        standbys.add(connection)
        self._connection, self._tried, self._rejections = connection, connection.endpoint, self._rejections + 1
        return True

    def _end(self) -> Connection | None:
        """Gives up the connection, returns it, and plans the next try."""
        connection, self._connection = self._connection, None
        Runtime.current().standby_connections.discard(connection)
        self._plan(LATER_DELAY, standby_backoff(self._rejections))
        return connection

    def _plan(self, delay: tuple[float, float], factor: int = 1) -> None:
        if self._task:
            self._task.cancel()
        is_needed = not self._transport.closed and (self._connection or self._is_wanted())
        self._task = self._transport.spawn(self._refresh(random.uniform(*delay) * factor)) if is_needed else None

    async def _refresh(self, delay: float) -> None:
        """Opens a standby after a delay, or marks the present one."""
        await asyncio.sleep(delay)
        transport, is_accepted = self._transport, False
        if self._is_wanted() and transport.load.is_light and not self._connection:
            # If the client has moved to the endpoint of the last try, that is not among the others.
            self._adopt(Connection(next_standby(transport.endpoints[1:], self._tried)))
        if not (connection := self._connection):
            return self._plan(LATER_DELAY, standby_backoff(self._rejections) if transport.load.is_light else 1)
        is_open = connection.is_opening or connection.is_idle
        if is_open and self._is_wanted() and connection.endpoint in transport.endpoints:
            self._is_marking = True
            try:
                with suppress(TenureError, *BROKEN):
                    is_accepted = await within(MARK_TIMEOUT, self._mark(connection))
            finally:
                self._is_marking = False
        if not is_accepted:
            return self.discard()
        self._rejections = 0
        transport.prefer(connection.endpoint)
        self._plan(REFRESH_DELAY)

    async def _mark(self, connection: Connection) -> bool:
        """Tells whether another replica than the one in use accepts a standby. The request has no token."""
        if connection.is_opening:
            await connection.open(Purpose.CALL)
        await connection.ask(Request("GET", "/livez", {}), ["Tenure-Standby: keep"])
        if rest := connection.drain():
            await rest
        return connection.is_idle and _direct_announcement(connection) not in ("", self._in_use)
