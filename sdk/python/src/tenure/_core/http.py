"""The part of HTTP/1.1 that the API needs. The standard library has no client whose calls can be cancelled."""

from __future__ import annotations

import asyncio
import json
import math
from collections.abc import Callable, Sized
from contextlib import suppress
from typing import Any, NamedTuple
from urllib.parse import urlencode, urlsplit

from .._errors import NotApplied, TenureError, error_of
from .._info import Json, duration_of
from . import causes
from .addresses import Address, Addresses, Choice
from .descriptors import Purpose
from .runtime import Coro, Runtime, T, keep, within
from .settings import Settings

# The seconds for which an unused connection is kept, and the number of such connections to one replica.
IDLE_TIMEOUT = 20.0
MAX_IDLE = 16
MAX_MESSAGE_BYTES = 128 << 20
READ_BYTES = 1 << 16
# A replica sheds the streams of an SDK only if it names its version.
USER_AGENT = "tenure-python/0.2.0"
# The errors of a connection.
BROKEN = OSError, EOFError, ValueError, asyncio.LimitOverrunError


class Request(NamedTuple):
    """A request. Its fields go into the query or the body, as the method demands."""

    method: str
    path: str
    fields: Json
    report: str = ""


class Pool:
    """Connections that no attempt uses. It keeps each for so many seconds, and closes those beyond its limit.

    Its last connection stays for as long as `holds` has entries, because their next renewal needs it.
    """

    def __init__(self, limit: int, seconds: float, holds: Sized = ()) -> None:
        self.limit, self._seconds, self._holds = limit, seconds, holds
        self._timers: dict[Connection, asyncio.TimerHandle] = {}

    def add(self, connection: Connection) -> None:
        """Takes a connection over."""
        self.close(lambda it: not (it.is_busy or it.is_idle))
        if len(self._timers) >= self.limit:
            return connection.close()
        self._timers[connection] = asyncio.get_running_loop().call_later(self._seconds, self._expire, connection)

    def _expire(self, connection: Connection) -> None:
        del self._timers[connection]
        if len(self._holds) and connection.is_idle and not self.idle():
            self.add(connection)
        else:
            connection.close()

    def idle(self, endpoint: Endpoint | None = None) -> list[Connection]:
        """Returns the connections to one endpoint or to all that can carry a request, with the newest last."""
        return [it for it in self._timers if endpoint in (None, it.endpoint) and it.is_idle]

    def take(self, endpoint: Endpoint | None = None, leave: int = 0) -> Connection | None:
        """Gives up the newest of those, if there are more than `leave`."""
        if len(idle := self.idle(endpoint)) <= leave:
            return None
        self._timers.pop(idle[-1]).cancel()
        return idle[-1]

    def close(self, is_unwanted: Callable[[Connection], bool] = bool) -> None:
        """Closes some connections, or all."""
        for connection in [it for it in self._timers if is_unwanted(it)]:
            self._timers.pop(connection).cancel()
            connection.close()


class Endpoint:
    """A replica, and the unused connections to it. All endpoints of a client share the pool of `parked` ones."""

    def __init__(self, url: str, settings: Settings, parked: Pool, holds: Sized = ()) -> None:
        self.url, self.settings, self.parked = url, settings, parked
        self.parts = urlsplit(url)
        self.is_secure = self.parts.scheme == "https"
        self.addresses = Addresses(self.parts.hostname or "", self.parts.port or (443 if self.is_secure else 80))
        self.unused = Pool(MAX_IDLE, IDLE_TIMEOUT, holds)


class Connection:
    """A connection and its response. Only `close` ends its handshake or its reading, so both can outlive an attempt."""

    def __init__(self, endpoint: Endpoint) -> None:
        self.endpoint = endpoint
        # The address is known before the handshake, which may fail or hang.
        self.address: Address | None = None
        self.is_opening, self.was_used = True, False
        # The status and the Tenure-Standby header of the last response.
        self.status, self.announcement = 0, ""
        self._tasks: set[asyncio.Task[Any]] = set()
        self._buffer = bytearray()
        self._chunked, self._complete, self._reusable = False, True, True
        # A body without a length and without chunks ends with the connection.
        self._length: int | None = None

    @property
    def is_busy(self) -> bool:
        """Tells whether it waits for its handshake or for a response."""
        return not all(task.done() for task in self._tasks)

    @property
    def is_idle(self) -> bool:
        """Tells whether it can carry a request, as far as is known."""
        is_free = self._complete and self._reusable and not (self.is_opening or self.is_busy)
        return is_free and not (self._reader.at_eof() or self._writer.is_closing())

    def close(self) -> None:
        """Closes it at once."""
        for task in self._tasks:
            task.cancel()
        if not (self.is_opening or self._writer.is_closing()):
            self._writer.transport.abort()

    async def open(self, purpose: Purpose, choose: Choice = list, lease_left: float = math.inf) -> None:
        """Connects to one of the addresses that `choose` picks."""
        await self._wait_for(self._open(purpose, choose, lease_left))

    async def ask(self, request: Request, headers: list[str]) -> bytearray:
        """Sends a request, and returns the first line of the response's body."""
        target, body = self.endpoint.parts.path + request.path, b""
        if request.method in ("POST", "PUT"):
            body = json.dumps(request.fields, separators=(",", ":")).encode()
        elif query := {key: "true" if value is True else value for key, value in request.fields.items() if value}:
            target += "?" + urlencode(query)
        lines = [f"{request.method} {target} HTTP/1.1", f"Host: {self.endpoint.parts.netloc}", *headers]
        lines += [f"User-Agent: {USER_AGENT}", "Content-Type: application/json", f"Content-Length: {len(body)}"]
        self._complete, self._buffer = False, bytearray()
        self._writer.write("\r\n".join([*lines, "", ""]).encode() + body)
        return await self._wait_for(self._response())

    async def line(self) -> bytearray:
        """Returns the next line of the response, which is empty at its end."""
        searched = 0
        while self._buffer.find(b"\n", searched) < 0 and not self._complete:
            searched = len(self._buffer)
            await self._read()
        line, _, self._buffer = self._buffer.partition(b"\n")
        return line

    def drain(self) -> asyncio.Task[None] | None:
        """Reads and ignores the rest of the response in the background, if there is any."""
        return None if self._complete else self._start(self._drain(list(self._tasks)))

    def _start(self, work: Coro[T]) -> asyncio.Task[T]:
        task = keep(asyncio.create_task(work), self._tasks)
        task.add_done_callback(lambda _: self.close() if task.cancelled() or task.exception() else None)
        return task

    async def _wait_for(self, work: Coro[T]) -> T:
        await asyncio.wait([task := self._start(work)])
        return task.result()

    async def _open(self, purpose: Purpose, choose: Choice, lease_left: float) -> None:
        endpoint = self.endpoint
        tls = endpoint.settings.tls.context() if endpoint.is_secure else None
        opened, self.address = await endpoint.addresses.connect(purpose, choose, lease_left)
        secure: Json = {"ssl": tls, "server_hostname": endpoint.parts.hostname, "ssl_handshake_timeout": math.inf}
        self._reader, self._writer = await asyncio.open_connection(sock=opened, **(secure if tls else {}))
        self.is_opening = False

    async def _response(self) -> bytearray:
        causes.check_beginning(self.endpoint.url, head := await self._reader.readexactly(1))
        self.was_used = True
        first, *lines = (head + await self._reader.readuntil(b"\r\n\r\n")).decode("latin-1").lower().split("\r\n")
        if not first.startswith("http/"):
            raise ValueError("the response is not HTTP; check the port")
        headers = {name: value.strip() for name, _, value in (line.partition(":") for line in lines)}
        self.status, self.announcement = int(first[9:12]), headers.get("tenure-standby", "")
        self._chunked = headers.get("transfer-encoding") == "chunked"
        self._reusable = first.startswith("http/1.1") and headers.get("connection") != "close"
        self._length = int(headers["content-length"]) if "content-length" in headers and not self._chunked else None
        return await self.line()

    async def _drain(self, earlier: list[asyncio.Task[Any]]) -> None:
        await asyncio.gather(*earlier)
        while not self._complete:
            await self.line()

    async def _read(self) -> None:
        """Reads the next piece of the body: a chunk, or else all of it if its length is known."""
        size = int((await self._reader.readuntil(b"\n")).partition(b";")[0], 16) if self._chunked else self._length
        if len(self._buffer) + (size or 0) > MAX_MESSAGE_BYTES:
            raise ValueError(f"a message has more than {MAX_MESSAGE_BYTES} bytes")
        piece = await (self._reader.read(READ_BYTES) if size is None else self._reader.readexactly(size))
        self._buffer += piece
        self._reusable &= await self._reader.readline() == b"\r\n" if self._chunked else size is not None
        self._complete = not piece or self._length is not None


class Exchange:
    """One attempt, whose response has a message on each line. Its owner must close or park it.

    With `choose` it takes a new connection, or a spare if it is a renewal. A stream leaves `kept` unused connections
    to the renewals.
    """

    def __init__(
        self, endpoint: Endpoint, purpose: Purpose = Purpose.CALL, choose: Choice | None = None, kept: int = 0
    ) -> None:
        self.endpoint, self.connection = endpoint, Connection(endpoint)
        self._purpose, self._choose, self._kept = purpose, choose, kept
        # Only a renewal has these: its time left when it was first sent, and the function that gives up the standby.
        self.lease_left = math.inf
        self.take_standby: Callable[[Endpoint], Connection | None] = lambda _: None
        self.sent = self._is_over = False
        self._tasks: set[asyncio.Task[Any]] = set()

    @property
    def address(self) -> Address | None:
        """Returns the address of the replica, once it has accepted the connection."""
        return self.connection.address

    def start(self, request: Request, timeout: float) -> asyncio.Task[Json]:
        """Starts a task that returns the first message. Only the replica is told of the timeout."""
        return keep(asyncio.create_task(self._send(request, timeout)), self._tasks)

    async def send(self, request: Request, timeout: float) -> Json:
        """Sends the request, and returns the first message."""
        await asyncio.wait([task := self.start(request, timeout)], timeout=timeout)
        if task.done():
            return task.result()
        self.park()
        if self.endpoint.addresses.waits_for_name_server:
            raise NotApplied(f"{self.endpoint.url}: the name server has not responded yet")
        raise self._failure(TimeoutError(f"no response arrived within {timeout:.2f} s"))

    async def ask(self, request: Request, timeout: float) -> Json:
        """Sends the request, returns the only message, and closes the exchange."""
        try:
            message = await self.send(request, timeout)
            await self.finish()
            return message
        finally:
            self.close()

    async def receive(self, timeout: float) -> Json:
        """Returns the next message. The end of the stream is an error."""
        try:
            return self._message(await within(timeout, self.connection.line()))
        except BROKEN as error:
            raise self._failure(error) from error

    async def finish(self) -> None:
        """Closes the exchange after its last message. Waits briefly for the end, which makes it reusable."""
        try:
            if rest := self.connection.drain():
                await asyncio.wait([rest], timeout=0.02)
        finally:
            self.close()

    def close(self) -> None:
        """Gives the connection back, or closes it if the response has not ended."""
        self._leave(self.endpoint.unused if self.connection.is_idle else None)

    def park(self) -> None:
        """Gives the attempt up, and lets its handshake or its single response go on. An unsent request stays unsent."""
        if self._is_over or (self.sent and self._purpose is Purpose.STREAM):
            return self.close()
        self.connection.drain()
        self._leave(self.endpoint.parked)

    def _leave(self, pool: Pool | None) -> None:
        if not self._is_over:
            self._is_over = True
            for task in self._tasks:
                task.cancel()
            pool.add(self.connection) if pool else self.connection.close()

    def _failure(self, error: Exception) -> TenureError:
        return causes.failure(self.endpoint.url, error, sent=self.sent, was_used=self.connection.was_used)

    def _unused(self) -> Connection | None:
        endpoint = self.endpoint
        if self._choose:
            return endpoint.parked.take(endpoint) if self._purpose is Purpose.HEDGE else None
        # While the reserve is not whole, an unused connection may have one of its descriptors.
        if self._purpose is Purpose.STREAM and not Runtime.current().reserve.fill():
            return None
        return endpoint.unused.take(leave=self._kept) or endpoint.parked.take(endpoint) or self.take_standby(endpoint)

    async def _send(self, request: Request, timeout: float) -> Json:
        settings, headers = self.endpoint.settings, [f"Tenure-Timeout: {duration_of(timeout)}"]
        if request.report:
            headers.append(f"Tenure-Report: {request.report}")
        token = await settings.token()
        if authorization := f"Bearer {token}" if token else settings.authorizations.get(self.endpoint.url):
            headers.append(f"Authorization: {authorization}")
        try:
            self.connection = self._unused() or self.connection
            if self.connection.is_opening:
                await self.connection.open(self._purpose, self._choose or list, self.lease_left)
            self.sent = True
            line = await self.connection.ask(request, headers)
            # The client has a connection that works, so it needs no parked handshake.
            self.endpoint.parked.close(lambda it: it.is_opening)
            return self._message(line)
        except BROKEN as error:
            raise self._failure(error) from error

    def _message(self, line: bytearray) -> Json:
        status, message = self.connection.status, None
        if not line and status == 200:
            raise EOFError
        with suppress(ValueError):
            message = json.loads(line)
        if status != 200 or not isinstance(message, dict) or "header" not in message:
            raise error_of(status, message)
        return message
