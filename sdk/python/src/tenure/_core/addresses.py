"""The addresses behind the host of a URL, and the choice among them.

Invariant: one lookup at a time runs for a host, no call cancels it, and the last good addresses stay until it succeeds.
"""

from __future__ import annotations

import asyncio
import ipaddress
import math
import os
import socket
from collections.abc import Callable
from typing import Any, NamedTuple

from . import clock
from .descriptors import Purpose
from .pacing import max_backoff, next_address_delay
from .runtime import Runtime, keep, random

# All durations are seconds. A new connection waits this long for the name server if older addresses are known.
LOOKUP_GRACE = 0.1
CONNECT_TIMEOUT = 5.0


class Address(NamedTuple):
    """An address in the form that a socket of its family takes."""

    family: int
    target: Any

    def connect(self, purpose: Purpose) -> tuple[asyncio.Task[None], socket.socket]:
        """Begins to connect a new socket. Raises OSError."""
        opened = Runtime.current().reserve.socket(self.family, purpose)
        opened.setblocking(False)
        Runtime.current().sockets[opened.fileno()] = opened
        return keep(asyncio.create_task(asyncio.get_running_loop().sock_connect(opened, self.target)), set()), opened

    async def time_to_connect(self) -> float:
        """Returns the seconds in which a connection is accepted. Raises OSError."""
        task, opened = self.connect(Purpose.CALL)
        begun = clock.now()
        try:
            await task
            return clock.since(begun)
        finally:
            _abandon(task, opened)


# A function that picks the addresses to try from the known ones, in their order.
Choice = Callable[[list[Address]], list[Address]]


class Addresses:
    """The addresses of a host, in the order in which they are tried. One that fails goes to the end."""

    def __init__(self, host: str, port: int) -> None:
        self._host, self._port = host, port
        self._tasks: set[asyncio.Task[Any]] = set()
        self._lookup: asyncio.Task[None] | None = None
        self._grace_ends = 0.0
        self.known = _literal(host, port)
        self._is_name = not self.known

    @property
    def waits_for_name_server(self) -> bool:
        """Tells whether no address is known, because the first lookup still runs."""
        return not self.known and bool(self._tasks)

    def failed(self, address: Address) -> None:
        """Prefers all other addresses to this one."""
        self.known = sorted(self.known, key=lambda other: other == address)

    def prefer(self, address: Address) -> None:
        """Prefers this address to all others."""
        self.known = sorted(self.known, key=lambda other: other != address)

    async def connect(self, purpose: Purpose, choose: Choice, lease_left: float) -> tuple[socket.socket, Address]:
        """Returns a socket that is connected to the first address that accepts. Raises OSError."""
        if self._is_name:
            await self.refresh(lease_left)
        untried = choose(list(self.known))
        attempts: dict[asyncio.Task[None], tuple[socket.socket, Address]] = {}
        error: BaseException = OSError(f"the name {self._host} has no address")
        try:
            while untried or attempts:
                if untried:
                    address = untried.pop(0)
                    try:
                        task, opened = address.connect(purpose)
                    except OSError as refusal:
                        # The host may lack this family of addresses.
                        error = refusal
                        continue
                    attempts[task] = opened, address
                timeout = next_address_delay(lease_left) if untried else CONNECT_TIMEOUT
                done, _ = await asyncio.wait(attempts, timeout=timeout, return_when=asyncio.FIRST_COMPLETED)
                if not (done or untried):
                    raise TimeoutError(f"could not connect within {CONNECT_TIMEOUT:g} s")
                for task in done:
                    if not (failure := task.exception()):
                        return attempts.pop(task)
                    error, (loser, address) = _plain(failure), attempts.pop(task)
                    loser.close()
                    self.failed(address)
            raise error
        finally:
            for task, (loser, address) in attempts.items():
                self.failed(address)
                _abandon(task, loser)

    async def refresh(self, lease_left: float = math.inf) -> None:
        """Looks the name up, and waits only briefly if older addresses are known. Raises OSError."""
        now = asyncio.get_running_loop().time()
        if self._lookup is None or self._lookup.done():
            self._lookup, self._grace_ends = keep(asyncio.create_task(self._look_up()), self._tasks), now + LOOKUP_GRACE
        lookup, grace = self._lookup, min(max(self._grace_ends - now, 0), max_backoff(lease_left))
        await asyncio.wait([lookup], timeout=grace if self.known else None)
        if not self.known:
            lookup.result()

    async def _look_up(self) -> None:
        try:
            answers = await asyncio.get_running_loop().getaddrinfo(self._host, self._port, type=socket.SOCK_STREAM)
        except (OSError, UnicodeError) as error:
            raise OSError(f"the name {self._host} cannot be resolved: {error}") from None
        found = {Address(answer[0], answer[4]) for answer in answers}
        # One name may stand for all replicas, over which the clients then spread.
        new = [address for address in found if address not in self.known]
        random.shuffle(new)
        self.known = new + [address for address in self.known if address in found]


def _literal(host: str, port: int) -> list[Address]:
    try:
        family = socket.AF_INET if ipaddress.ip_address(host).version == 4 else socket.AF_INET6
    except ValueError:
        return []
    # Only a lookup turns the name of an interface into its number.
    return [] if "%" in host else [Address(family, (host, port))]


def _abandon(task: asyncio.Task[None], loser: socket.socket) -> None:
    # The event loop must forget the socket before its number is free for another one.
    task.cancel()
    task.add_done_callback(lambda _: loser.close())


def _plain(error: BaseException) -> BaseException:
    # asyncio writes "Connect call failed" in place of the cause.
    return OSError(error.errno, os.strerror(error.errno)) if isinstance(error, OSError) and error.errno else error
