"""What gevent and eventlet change, and the way from a real thread to their greenlets.

A program may patch the standard library at any time, so no answer about that is kept. Neither library is imported
unless the program has patched with it.
"""

from __future__ import annotations

import _socket
import os
import sys
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from importlib import import_module
from typing import Any, Protocol


def patched_by(module: str) -> str | None:
    """Returns the name of the library that has patched `socket`, `select` or `_thread`, if one has."""
    # Another thread may be in the middle of importing these modules.
    if module in getattr(sys.modules.get("gevent.monkey"), "saved", ()):
        return "gevent"
    if module.lstrip("_") in getattr(sys.modules.get("eventlet.patcher"), "already_patched", ()):
        return "eventlet"
    return None


def library() -> str | None:
    """Returns the name of the library whose greenlets the program runs, if there is one."""
    return patched_by("_thread") or patched_by("socket")


def original(module: str, name: str) -> Any:
    """Returns a member of one of those modules as it is without patches."""
    if patched_by(module) == "gevent":
        return sys.modules["gevent.monkey"].get_original(module, name)
    if patched_by(module) == "eventlet":
        return getattr(sys.modules["eventlet.patcher"].original(module), name)
    return getattr(sys.modules.get(module) or import_module(module), name)


def current_greenlet() -> object | None:
    """Returns the calling greenlet of a patched program, unless it is the one with which its thread began."""
    greenlet = sys.modules["greenlet"].getcurrent() if library() else None
    return greenlet if greenlet is not None and greenlet.parent is not None else None


class Event(Protocol):
    """An event for the greenlets of one hub."""

    def set(self) -> None:
        """Wakes the greenlet that waits."""

    def wait(self, timeout: float) -> object:
        """Lets the other greenlets run for at most that many seconds."""


class Hub:
    """The scheduler of the greenlets of one thread. Other threads may only call `post` and `spawn`."""

    def __init__(self, name: str, hub: Any) -> None:
        self._hub, self._pid = hub, os.getpid()
        self.post: Callable[[Callable[[], object]], object]
        self.event: Callable[[], Event]
        if name == "gevent":
            self.post, self.event = hub.loop.run_callback_threadsafe, import_module("gevent.event").Event
            self._greenlet, self._spawn = hub, sys.modules["gevent"].spawn
        else:
            self.post, self.event = _Mailbox().post, import_module("eventlet.green.threading").Event
            self._greenlet, self._spawn = hub.greenlet, sys.modules["eventlet"].spawn_n

    @staticmethod
    def current() -> Hub | None:
        """Returns the hub to which the caller must yield when it waits. A signal handler in the hub itself has none."""
        global _home
        if not (name := library()):
            return None
        hub = import_module("gevent" if name == "gevent" else "eventlet.hubs").get_hub()
        known: Hub | None = getattr(_local, "hub", None)
        if known is None or known._hub is not hub or known._pid != os.getpid():
            known = _local.hub = Hub(name, hub)
        if _thread_id() == _home_thread:
            _home = known
        return None if current_greenlet() is known._greenlet else known

    @staticmethod
    def home() -> Hub | None:
        """Returns the hub of the thread that has imported the SDK, once that thread has used it under the patches."""
        return _home

    def spawn(self, function: Callable[[], object]) -> None:
        """Calls a function in a new greenlet."""
        self.post(lambda: self._spawn(function))


class _Mailbox:
    """A greenlet that calls functions for other threads, for which eventlet has nothing of its own."""

    def __init__(self) -> None:
        self._functions: deque[Callable[[], object]] = deque()
        self._reader, self._writer = _socket.socketpair()
        self._writer.setblocking(False)
        sys.modules["eventlet"].spawn_n(self._run, os.getpid())

    def post(self, function: Callable[[], object]) -> None:
        self._functions.append(function)
        # A full socket wakes the reader, too.
        with suppress(BlockingIOError):
            self._writer.send(b".")

    def _run(self, pid: int) -> None:
        while True:
            sys.modules["eventlet.hubs"].trampoline(self._reader.fileno(), read=True)
            # A forked child must not take the bytes that wake its parent.
            if pid != os.getpid():
                return
            self._reader.recv(4096)
            while self._functions:
                self._functions.popleft()()


def _after_fork() -> None:
    global _home, _home_thread
    _home, _home_thread = None, _thread_id()


_thread_id: Callable[[], int] = original("_thread", "get_ident")
_local = original("_thread", "_local")()
_home: Hub | None = None
_home_thread = _thread_id()

if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)
