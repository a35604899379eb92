"""Spare file descriptors, with which renewals fail over in a process that has used up all others.

Invariant: a descriptor that becomes free goes to the reserve first, so waiters and watches never drain it.
"""

from __future__ import annotations

import _socket
import enum
import errno
import os
import socket
from contextlib import suppress
from typing import cast

SPARES = 8


class Purpose(enum.Enum):
    """What an exchange is for, which decides the connections and descriptors that it may take."""

    STREAM = enum.auto()
    CALL = enum.auto()
    RENEWAL = enum.auto()
    HEDGE = enum.auto()


# The spares that each purpose must leave. Renewals that hang at a frozen replica thus leave some for their hedges.
_UNTOUCHED = {Purpose.STREAM: SPARES, Purpose.CALL: SPARES, Purpose.RENEWAL: SPARES // 2, Purpose.HEDGE: 0}


def is_shortage(error: BaseException) -> bool:
    """Tells whether an error means that the process or the system has no descriptor left."""
    return isinstance(error, OSError) and error.errno in (errno.EMFILE, errno.ENFILE)


class Reserve:
    """The spares of a process. Only the background thread uses them."""

    def __init__(self) -> None:
        self._spares: list[int] = []

    def fill(self) -> bool:
        """Takes free descriptors, and tells whether the reserve is whole."""
        with suppress(OSError):
            while len(self._spares) < SPARES:
                self._spares.append(os.open(os.devnull, os.O_RDONLY))
        return len(self._spares) == SPARES

    def socket(self, family: int, purpose: Purpose) -> socket.socket:
        """Returns a new socket for TCP. Raises OSError."""
        self.fill()
        while True:
            try:
                # gevent and eventlet replace the class of `socket`, but not its base.
                return cast(socket.socket, _socket.socket(family, socket.SOCK_STREAM, socket.IPPROTO_TCP))
            except OSError as error:
                if not is_shortage(error) or len(self._spares) <= _UNTOUCHED[purpose]:
                    raise
                os.close(self._spares.pop())
