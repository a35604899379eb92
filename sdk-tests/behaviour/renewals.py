"""The attempts to renew one hold, as the relays see them, and the faults that meet them."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from typing import NamedTuple

from .link import Link
from .relay import Relay


class Attempt(NamedTuple):
    """A request that names the token. `number` counts from 1, and `arrived` is a time of `time.monotonic`."""

    number: int
    arrived: float
    relay: Relay
    link: Link


Fault = Callable[[Attempt], None]


class Renewals:
    """The attempts from now on, over HTTP or gRPC without TLS. `fault` sees each before the replica does."""

    def __init__(self, name: str, token: int, relays: list[Relay]) -> None:
        self.name, self.token, self.relays = name, token, relays
        self.began = time.monotonic()
        self.attempts: list[Attempt] = []
        self.fault: Fault = lambda _: None
        self._spellings = str(token).encode(), _varint(token)
        self._lock = threading.Lock()
        for relay in relays:
            relay.listeners.append(self._see)

    def links(self) -> set[Link]:
        """Returns the connections that have carried an attempt."""
        return {attempt.link for attempt in list(self.attempts)}

    def place(self) -> Relay | None:
        """Returns the relay of the last attempt."""
        return self.attempts[-1].relay if self.attempts else None

    def _see(self, relay: Relay, link: Link, data: bytes) -> None:
        with self._lock:
            for _ in range(sum(map(data.count, self._spellings))):
                self.attempts.append(Attempt(len(self.attempts) + 1, time.monotonic(), relay, link))
                self.fault(self.attempts[-1])


def freezing(count: int) -> Fault:
    """Returns the fault that freezes the first relays that get an attempt, wherever the client has its home."""
    frozen: set[Relay] = set()

    def freeze(attempt: Attempt) -> None:
        if len(frozen) < count:
            frozen.add(attempt.relay.freeze())

    return freeze


def sleep_until(moment: float) -> None:
    """Waits for a time of `time.monotonic`."""
    time.sleep(max(0, moment - time.monotonic()))


def _varint(number: int) -> bytes:
    groups = [number >> shift & 0x7F for shift in range(0, number.bit_length(), 7)]
    return bytes([*(group | 0x80 for group in groups[:-1]), groups[-1]])
