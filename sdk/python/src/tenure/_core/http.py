"""The part of HTTP/1.1 that the API needs. The standard library has no client whose calls can be cancelled."""

from __future__ import annotations

import asyncio
import json
import math
from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple
from urllib.parse import urlencode, urlsplit

from .._errors import NotApplied, error_of
from .._info import Json, duration_of
from . import causes
from .addresses import Address, Addresses, Choice
from .descriptors import Purpose
from .runtime import Coro, Runtime, within
from .settings import Settings

# The seconds for which an unused connection is kept, and the number of such connections to one replica.
IDLE_TIMEOUT = 20.0
MAX_IDLE = 16
MAX_MESSAGE_BYTES = 128 << 20
READ_BYTES = 1 << 16
# A replica sheds the streams of an SDK only if it names its version.
USER_AGENT = "tenure-python/0.2.0"


class Connection(NamedTuple):
    """An open connection, and the address that it leads to."""

    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter
    address: Address

    @property
    def is_open(self) -> bool:
        """Tells whether neither end has closed it, as far as is known."""
        return not (self.reader.at_eof() or self.writer.is_closing())

    def close(self) -> None:
        """Closes it at once."""
        _abort(self.writer)


class Request(NamedTuple):
    """A request. Its fields go into the query or the body, as the method demands."""

    method: str
    path: str
    fields: Json
    report: str = ""


class Endpoint:
    """A replica, and the unused connections to it."""

    def __init__(self, url: str, settings: Settings) -> None:
        self.url = url
        self.parts = urlsplit(url)
        self.settings = settings
        self.addresses = Addresses(self.parts.hostname or "", self.parts.port or (443 if self._is_secure else 80))
        # The flag tells whether the replica has failed since the client last looked for its home.
        self.has_failed = False
        self._idle: dict[Connection, asyncio.TimerHandle] = {}

    @property
    def _is_secure(self) -> bool:
        return self.parts.scheme == "https"

    def unused(self, leave: int = 0) -> Connection | None:
        """Returns a connection that was given back, if more than `leave` are still open."""
        for connection in list(self._idle):
            if not connection.is_open:
                self._drop(connection)
        if len(self._idle) <= leave:
            return None
        connection, timer = self._idle.popitem()
        timer.cancel()
        return connection

    async def connect(
        self, purpose: Purpose, choose: Choice, chosen: Callable[[Address], None], lease_left: float
    ) -> Connection:
        """Returns a new connection. `chosen` learns its address before the handshake, which may fail or hang."""
        tls = self.settings.tls.context() if self._is_secure else None
        opened, address = await self.addresses.connect(purpose, choose, lease_left)
        chosen(address)
        # Only the timeout of the attempt ends a handshake.
        secure: Json = {"ssl": tls, "server_hostname": self.parts.hostname, "ssl_handshake_timeout": math.inf}
        reader, writer = await asyncio.open_connection(sock=opened, **(secure if tls else {}))
        Runtime.current().streams.add(writer)
        return Connection(reader, writer, address)

    def give_back(self, connection: Connection) -> None:
        """Keeps a connection whose response was read to its end."""
        self._idle[connection] = asyncio.get_running_loop().call_later(IDLE_TIMEOUT, self._drop, connection)
        if len(self._idle) > MAX_IDLE:
            self._drop(next(iter(self._idle)))

    def disconnect(self, but: Address | None = None) -> None:
        """Closes all unused connections, except those to one address."""
        for connection in list(self._idle):
            if connection.address != but:
                self._drop(connection)

    def _drop(self, connection: Connection) -> None:
        self._idle.pop(connection).cancel()
        _abort(connection.writer)


class Exchange:
    """One request and its response, which has a message on each line. Its owner must close it.

    With `choose` it takes a new connection. A stream leaves `kept` unused connections to the renewals. `lease_left`
    is the time that a renewal had left when it was first sent.
    """

    def __init__(
        self,
        endpoint: Endpoint,
        purpose: Purpose = Purpose.CALL,
        choose: Choice | None = None,
        kept: int = 0,
        *,
        lease_left: float = math.inf,
    ) -> None:
        self.endpoint = endpoint
        self._purpose, self._choose, self._kept, self._lease_left = purpose, choose, kept, lease_left
        self.address: Address | None = None
        # The Tenure-Standby header of the response.
        self.announcement = ""
        # The function gives up the standby connection to an endpoint. Only renewals have it.
        self.take_standby: Callable[[Endpoint], Connection | None] = lambda _: None
        self.sent = self._was_used = self._uses_standby = False
        self._connection: Connection | None = None
        self._status = 0
        self._buffer = bytearray()
        self._chunked = self._complete = self._reusable = False
        # The bytes that are left of the chunk or the body. None means that the body ends with the connection.
        self._left: int | None = None

    @property
    def blames_standby(self) -> bool:
        """Tells whether a failure may only mean that the standby connection had been closed."""
        return self._uses_standby and not self._status

    async def send(self, request: Request, timeout: float) -> Json:
        """Sends the request, and returns the first message."""
        return await self._guarded(timeout, self._send(request, timeout))

    async def receive(self, timeout: float) -> Json:
        """Returns the next message. The end of the stream is an error."""
        return await self._guarded(timeout, self._message())

    async def finish(self) -> None:
        """Closes the exchange after its last message. Waits briefly for the end, which makes it reusable."""
        try:
            if not self._complete:
                with suppress(OSError, EOFError, ValueError):
                    await within(0.02, self._read())
        finally:
            self.close()

    def close(self) -> None:
        """Gives the connection back, or closes it if the response has not ended."""
        connection, self._connection = self._connection, None
        if connection and self._complete and self._reusable:
            self.endpoint.give_back(connection)
        elif connection:
            _abort(connection.writer)

    async def _guarded(self, timeout: float, work: Coro[Json]) -> Json:
        try:
            return await within(timeout, work)
        except (OSError, EOFError, ValueError, asyncio.LimitOverrunError) as error:
            if isinstance(error, TimeoutError) and self.endpoint.addresses.waits_for_name_server:
                raise NotApplied(f"{self.endpoint.url}: the name server has not responded yet") from error
            raise causes.failure(self.endpoint.url, error, sent=self.sent, was_used=self._was_used) from error

    def _unused(self) -> Connection | None:
        # While the reserve is not whole, an unused connection may have one of its descriptors.
        if self._choose or (self._purpose is Purpose.STREAM and not Runtime.current().reserve.fill()):
            return None
        if unused := self.endpoint.unused(self._kept):
            return unused
        standby = self.take_standby(self.endpoint)
        self._uses_standby = standby is not None
        return standby

    async def _more_headers(self, request: Request) -> list[str]:
        lines = [f"Tenure-Report: {request.report}"] if request.report else []
        if token := await self.endpoint.settings.token():
            lines.append(f"Authorization: Bearer {token}")
        elif authorization := self.endpoint.settings.authorizations.get(self.endpoint.url):
            lines.append(f"Authorization: {authorization}")
        return lines

    def _goes_to(self, address: Address) -> None:
        self.address = address

    async def _send(self, request: Request, timeout: float) -> Json:
        target, body = self.endpoint.parts.path + request.path, b""
        if request.method in ("POST", "PUT"):
            body = json.dumps(request.fields, separators=(",", ":")).encode()
        elif query := {key: "true" if value is True else value for key, value in request.fields.items() if value}:
            target += "?" + urlencode(query)
        lines = [
            f"{request.method} {target} HTTP/1.1",
            f"Host: {self.endpoint.parts.netloc}",
            f"User-Agent: {USER_AGENT}",
            "Content-Type: application/json",
            f"Content-Length: {len(body)}",
            f"Tenure-Timeout: {duration_of(timeout)}",
            *await self._more_headers(request),
        ]
        unused, choose = self._unused(), self._choose or list
        self._connection = unused or await self.endpoint.connect(self._purpose, choose, self._goes_to, self._lease_left)
        reader, writer, self.address = self._connection
        self.sent, self._was_used = True, unused is not None
        writer.write("\r\n".join([*lines, "", ""]).encode() + body)
        causes.check_beginning(self.endpoint.url, head := await reader.readexactly(1))
        self._was_used = True
        first, *lines = (head + await reader.readuntil(b"\r\n\r\n")).decode("latin-1").lower().split("\r\n")
        if not first.startswith("http/"):
            raise ValueError("the response is not HTTP; check the port")
        headers = {name: value.strip() for name, _, value in (line.partition(":") for line in lines)}
        self._status = int(first[9:12])
        self.announcement = headers.get("tenure-standby", "")
        self._chunked = headers.get("transfer-encoding") == "chunked"
        self._reusable = first.startswith("http/1.1") and headers.get("connection") != "close"
        if "content-length" in headers and not self._chunked:
            self._left = int(headers["content-length"])
            self._complete = self._left == 0
        return await self._message()

    async def _message(self) -> Json:
        searched = 0
        while self._buffer.find(b"\n", searched) < 0 and not self._complete:
            searched = len(self._buffer)
            if searched > MAX_MESSAGE_BYTES:
                raise ValueError(f"a message has more than {MAX_MESSAGE_BYTES} bytes")
            await self._read()
        line, _, self._buffer = self._buffer.partition(b"\n")
        if not line and self._status == 200:
            raise EOFError
        try:
            message = json.loads(line)
        except ValueError:
            message = None
        if self._status != 200 or not isinstance(message, dict) or "header" not in message:
            raise error_of(self._status, message)
        return message

    async def _read(self) -> None:
        if self._connection is None:
            raise EOFError
        reader = self._connection.reader
        if self._chunked and not self._left:
            if not (line := await reader.readline()):
                raise EOFError
            self._left = int(line.partition(b";")[0], 16)
            if self._left == 0:
                self._reusable &= await reader.readline() == b"\r\n"
                self._complete = True
                return
        piece = await reader.read(min(self._left or READ_BYTES, READ_BYTES))
        self._buffer += piece
        if self._left is None:
            self._complete, self._reusable = not piece, False
            return
        if not piece:
            raise EOFError
        self._left -= len(piece)
        if self._left == 0 and self._chunked:
            await reader.readexactly(2)
        self._complete = self._left == 0 and not self._chunked


def _abort(writer: asyncio.StreamWriter) -> None:
    if not writer.is_closing():
        writer.transport.abort()
