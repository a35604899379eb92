"""The selector of the background thread, which gevent and eventlet can neither replace nor remove."""

from __future__ import annotations

import math
import select
import selectors
from collections.abc import Mapping
from selectors import EVENT_READ, EVENT_WRITE, SelectorKey
from typing import Any

from . import green


def new_selector() -> selectors.BaseSelector:
    """Returns a selector without epoll, whose instance a forked child would share with its parent."""
    try:
        return _PollSelector(green.original("select", "poll")())
    except AttributeError:
        return selectors.SelectSelector()


class _PollSelector(selectors.BaseSelector):
    """A selector for file descriptors, which are all that an event loop registers."""

    def __init__(self, poll: Any) -> None:
        self._poll = poll
        self._keys: dict[Any, SelectorKey] = {}

    def register(self, fileobj: Any, events: int, data: Any = None) -> SelectorKey:
        reads, writes = events & EVENT_READ and select.POLLIN, events & EVENT_WRITE and select.POLLOUT
        self._poll.register(fileobj, reads | writes)
        key = self._keys[fileobj] = SelectorKey(fileobj, fileobj, events, data)
        return key

    def unregister(self, fileobj: Any) -> SelectorKey:
        self._poll.unregister(fileobj)
        return self._keys.pop(fileobj)

    def select(self, timeout: float | None = None) -> list[tuple[SelectorKey, int]]:
        ready = []
        for descriptor, happened in self._poll.poll(None if timeout is None else math.ceil(max(timeout, 0) * 1e3)):
            # An error or a hang-up wakes both the reader and the writer.
            reads, writes = happened & ~select.POLLOUT and EVENT_READ, happened & ~select.POLLIN and EVENT_WRITE
            key = self._keys[descriptor]
            ready.append((key, (reads | writes) & key.events))
        return ready

    def get_map(self) -> Mapping[Any, SelectorKey]:
        return self._keys
