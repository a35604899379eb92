"""The connection to `tenure guard`, which ends the requests of this process once the process has died.

Invariant: nothing here blocks or raises, and only the background thread changes anything.
"""

from __future__ import annotations

import _socket
import asyncio
import json
import os
import sys
from contextlib import suppress

from .runtime import log, process

MAX_OPEN = 10_000
MAX_LINE_BYTES = 4096
# The unwritten bytes that are kept. This is enough for `MAX_OPEN` requests with the longest names.
MAX_BUFFER_BYTES = 16 << 20
# Both durations are seconds.
STALL_TIMEOUT = 0.1
RECONNECT_DELAY = 1.0
_CONSEQUENCE = "leases of this process expire as usual after a crash"
_MSG_NOSIGNAL = getattr(_socket, "MSG_NOSIGNAL", 0)
# The option with which macOS suppresses SIGPIPE. Python has no name for it.
_SO_NOSIGPIPE = 0x1022

# The entries of ancestors stay, so that a forked child keeps their sockets open. It never uses them.
_guards: dict[tuple[tuple[int, int], str], Guard] = {}
_process_ids: dict[tuple[int, int], str] = {}


class Registration:
    """A request that the guard knows of. Without a guard, its methods do nothing."""

    def __init__(self, guard: Guard | None = None, request_id: str = "", duration: float = 0) -> None:
        self._guard, self._request_id, self._duration = guard, request_id, duration
        self._timer: asyncio.TimerHandle | None = None

    def drop(self) -> None:
        """Unregisters the request, because it has ended or must outlive the process."""
        if guard := self._guard:
            self._guard = None
            if self._timer:
                self._timer.cancel()
            guard.drop(self._request_id)

    def drop_at_expiry(self, elapsed: float = 0) -> None:
        """Unregisters a request that is no longer renewed, one duration after its renewals stopped."""
        if self._guard and not self._timer:
            self._timer = asyncio.get_running_loop().call_later(self._duration - elapsed, self.drop)


UNREGISTERED = Registration()


class Guard:
    """The connection of this process to one guard, and its open requests. Any thread may read `is_guarded`."""

    def __init__(self, path: str) -> None:
        self.is_guarded = False
        self._path = path
        # The `add` line of each open request.
        self._open: dict[str, bytes] = {}
        self._socket: _socket.socket | None = None
        self._unwritten, self._unparsed = bytearray(), b""
        self._stall: asyncio.TimerHandle | None = None
        self._retry: asyncio.TimerHandle | None = None
        self._has_warned = self._has_warned_of_limit = False

    @staticmethod
    def at(path: str) -> Guard | None:
        """Returns the connection that the clients of this process share, or None for an empty path. Opens nothing."""
        return _guards.setdefault((process(), path), Guard(path)) if path else None

    def add(self, request_id: str, duration: float, **fields: str) -> Registration:
        """Registers a request that is about to be sent."""
        line = _line({"add": request_id, **fields})
        # The cluster rejects names of this length.
        if len(line) > MAX_LINE_BYTES:
            return UNREGISTERED
        if len(self._open) >= MAX_OPEN:
            if not self._has_warned_of_limit:
                self._has_warned_of_limit = True
                message = "The guard at %r has %d open requests, which is the limit, so further %s."
                log.warning(message, self._path, MAX_OPEN, _CONSEQUENCE)
            return UNREGISTERED
        self._open[request_id] = line
        if self._socket or self._retry:
            self._send(line)
        else:
            self._connect()
        return Registration(self, request_id, duration)

    def drop(self, request_id: str) -> None:
        """Unregisters a request."""
        if self._open.pop(request_id, None):
            self._send(_line({"drop": request_id}))

    def _connect(self) -> None:
        self._retry = None
        if not self._open:
            return
        try:
            file = os.stat(self._path)
            # gevent and eventlet replace the class of `socket`, but not its base.
            self._socket = _socket.socket(_socket.AF_UNIX, _socket.SOCK_STREAM)
            self._socket.setblocking(False)
            if sys.platform == "darwin":
                self._socket.setsockopt(_socket.SOL_SOCKET, _SO_NOSIGPIPE, 1)
            self._socket.connect(self._path)
            asyncio.get_running_loop().add_reader(self._socket.fileno(), self._read)
            process_id = _process_ids.setdefault(process(), os.urandom(16).hex())
            identity = {"boot": _boot_id(), "socket": f"{file.st_dev}:{file.st_ino}"}
            hello = {"v": 1, "process": process_id, "pid": os.getpid(), **identity}
            self._send(_line(hello) + b"".join(self._open.values()))
        except Exception as error:
            # This includes the AttributeError of a system without Unix sockets.
            self._disconnect(str(error))

    def _send(self, data: bytes) -> None:
        if not self._socket:
            return
        self._unwritten += data
        if len(self._unwritten) > MAX_BUFFER_BYTES:
            self._disconnect("it reads too slowly")
        else:
            self._flush()

    def _flush(self, is_last_try: bool = False) -> None:
        if not self._socket:
            return
        try:
            written = self._socket.send(self._unwritten, _MSG_NOSIGNAL)
        except BlockingIOError:
            written = 0
        except OSError as error:
            return self._disconnect(str(error))
        if not written and is_last_try:
            return self._disconnect("it has stopped reading")
        del self._unwritten[:written]
        loop = asyncio.get_running_loop()
        if written and self._stall:
            self._stall.cancel()
            self._stall = None
            loop.remove_writer(self._socket.fileno())
        if self._unwritten and not self._stall:
            self._stall = loop.call_later(STALL_TIMEOUT, self._flush, True)
            loop.add_writer(self._socket.fileno(), self._flush)

    def _read(self) -> None:
        if not self._socket:
            return
        try:
            data = self._socket.recv(MAX_LINE_BYTES)
        except BlockingIOError:
            return
        except OSError as error:
            return self._disconnect(str(error))
        if not data:
            return self._disconnect("it has closed the connection")
        *lines, rest = (self._unparsed + data).split(b"\n")
        # One byte more than the limit marks a line as too long.
        self._unparsed = rest[: MAX_LINE_BYTES + 1]
        for line in lines:
            if len(line) <= MAX_LINE_BYTES:
                self._note_status(line)

    def _note_status(self, line: bytes) -> None:
        try:
            status = json.loads(line)
        except (ValueError, RecursionError):
            return
        if not isinstance(status, dict) or not isinstance(status.get("guarded"), bool):
            return
        self.is_guarded = status["guarded"]
        if self.is_guarded:
            self._has_warned = False
        else:
            self._warn("rejects this process", str(status.get("reason", "")))

    def _disconnect(self, reason: str) -> None:
        loop = asyncio.get_running_loop()
        if self._socket:
            loop.remove_reader(self._socket.fileno())
            loop.remove_writer(self._socket.fileno())
            # A shutdown would also end the connection for forked children, which may still be working.
            with suppress(OSError):
                self._socket.close()
        if self._stall:
            self._stall.cancel()
        self._socket, self._stall, self.is_guarded = None, None, False
        self._unwritten, self._unparsed = bytearray(), b""
        self._retry = loop.call_later(RECONNECT_DELAY, self._connect)
        self._warn("is not available", reason)

    def _warn(self, problem: str, reason: str) -> None:
        if not self._has_warned:
            self._has_warned = True
            log.warning("The guard at %r %s (%r), so %s.", self._path, problem, reason, _CONSEQUENCE)


def _line(fields: dict[str, object]) -> bytes:
    return json.dumps(fields, separators=(",", ":"), default=repr).encode() + b"\n"


def _boot_id() -> str:
    try:
        with open("/proc/sys/kernel/random/boot_id", "rb") as file:
            return file.read().decode(errors="replace").strip()
    except OSError:
        return ""
