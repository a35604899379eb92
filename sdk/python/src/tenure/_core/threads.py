"""The ways in which the threads of the SDK and those of the program start and wake each other.

The threads of the SDK are always real ones, so that a busy greenlet holds up no renewal and no event loop runs in the
thread of a caller. Invariant: they use no lock of `threading`, because gevent and eventlet replace those.
"""

from __future__ import annotations

import asyncio
import logging
import math
import sys
import threading
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from . import green

# The seconds after which a greenlet looks at a signal again. Without a timer, gevent takes the wait for a deadlock.
GREEN_POLL_INTERVAL = 5.0
_OUR_THREADS = "tenure", "tenure-call", "tenure-standby"

# A function that calls another on a new thread of that name.
Start = Callable[[Callable[[], object], str], None]

_local = green.original("_thread", "_local")()
_allocate_lock = green.original("_thread", "allocate_lock")
_never_released = _allocate_lock()
_never_released.acquire()


class _Thread:
    """The identity of a real thread, which stays the same when the program patches."""


def caller() -> object:
    """Returns what stands for the calling thread, or for the calling greenlet of a patched program."""
    return green.current_greenlet() or vars(_local).setdefault("thread", _Thread())


def start_real(function: Callable[[], object], name: str) -> None:
    """Calls a function on a new real thread, which does not keep the process alive."""

    def run() -> None:
        _local.is_ours = True
        function()

    if green.patched_by("_thread"):
        green.original("_thread", "start_new_thread")(run, ())
    else:
        threading.Thread(target=run, name=name, daemon=True).start()


def start_callback(function: Callable[[], object], name: str) -> None:
    """Calls a function of the program on what the program knows as a thread, where it can use its locks and sockets."""
    if green.patched_by("_thread") and (hub := green.Hub.home()):
        hub.spawn(function)
    else:
        start_real(function, name)


def pause_for_memory() -> None:
    """Blocks the thread for a moment after a MemoryError. It raises none itself."""
    try:
        _never_released.acquire(True, 0.02)
    except MemoryError:
        return


def caller_is_alone() -> bool:
    """Tells whether the program certainly has no other thread that runs."""
    others = (thread for thread in threading.enumerate() if thread is not threading.current_thread())
    return not green.library() and all(thread.name in _OUR_THREADS for thread in others)


class Standby:
    """A thread that is started ahead of time, to tell work of a loss in a process that can start no more threads."""

    def __init__(self) -> None:
        # A function stays here until it has returned.
        self._functions: deque[Callable[[], object]] = deque()
        self._bell = _allocate_lock()

    @property
    def is_idle(self) -> bool:
        """Tells whether no function of the program runs here."""
        return not self._functions

    def start(self) -> None:
        """Starts the thread."""
        start_real(self._run, "tenure-standby")

    def call(self, function: Callable[[], object], name: str, start: Start = start_callback) -> None:
        """Calls a function on a new thread, or else on this one, after the earlier functions."""
        try:
            start(function, name)
        except (RuntimeError, MemoryError):
            self._functions.append(function)
            # The bell may ring already.
            with suppress(RuntimeError):
                self._bell.release()

    def _run(self) -> None:
        while self._bell.acquire():
            while self._functions:
                try:
                    self._functions[0]()
                except SystemExit:
                    pass
                except BaseException:
                    Log().exception("A callback has failed.")
                self._functions.popleft()


class Signal:
    """A flag that any thread may set, and for which threads, greenlets and tasks wait. It has no lock."""

    def __init__(self) -> None:
        self.is_set = False
        self._listeners: dict[object, Callable[[], object]] = {}

    def set(self) -> None:
        """Sets the flag for ever, and calls each listener once."""
        self.is_set = True
        for key in self._listeners.copy():
            if listener := self._listeners.pop(key, None):
                try:
                    listener()
                except RuntimeError:
                    # The event loop of the listener is closed.
                    pass
                except MemoryError:
                    # The next call repeats it.
                    self._listeners[key] = listener
                    raise

    def listen(self, listener: Callable[[], object]) -> object:
        """Calls a function, which must not block, once the flag is set. Returns its key among the listeners."""
        key = object()
        self._listeners[key] = listener
        if self.is_set:
            self.set()
        return key

    def wait(self, timeout: float = math.inf) -> bool:
        """Blocks the calling thread or greenlet for at most `timeout` seconds, and tells whether the flag is set."""
        if not self.is_set:
            if hub := green.Hub.current():
                self._yield_to(hub, timeout)
            else:
                self._block(timeout)
        return self.is_set

    async def arrived(self, timeout: float | None = None) -> bool:
        """Does the same as `wait` on any event loop."""
        if not self.is_set:
            loop = asyncio.get_running_loop()
            woken = loop.create_future()
            key = self.listen(lambda: loop.call_soon_threadsafe(woken.set_result, None))
            try:
                await asyncio.wait([woken], timeout=timeout)
            finally:
                self._listeners.pop(key, None)
        return self.is_set

    def _block(self, timeout: float) -> None:
        lock = _allocate_lock()
        lock.acquire()
        key = self.listen(lock.release)
        try:
            lock.acquire(timeout=-1 if timeout == math.inf else timeout)
        finally:
            self._listeners.pop(key, None)

    def _yield_to(self, hub: green.Hub, timeout: float) -> None:
        event, deadline = hub.event(), time.monotonic() + timeout
        key = self.listen(lambda: hub.post(event.set))
        try:
            while not self.is_set and (left := deadline - time.monotonic()) > 0:
                event.wait(min(left, GREEN_POLL_INTERVAL))
        finally:
            self._listeners.pop(key, None)


class Log:
    """The logger `tenure`. Under patches a greenlet writes for the threads of the SDK, because handlers have locks."""

    def __init__(self) -> None:
        self._logger = logging.getLogger("tenure")

    def info(self, message: str, *args: object) -> None:
        """Logs what needs nobody's attention."""
        self._write(logging.INFO, message, args, None)

    def warning(self, message: str, *args: object) -> None:
        """Logs a warning."""
        self._write(logging.WARNING, message, args, None)

    def exception(self, message: str, *args: object) -> None:
        """Logs an error with the exception that is being handled."""
        self._write(logging.ERROR, message, args, sys.exc_info())

    def _write(self, level: int, message: str, args: tuple[object, ...], error: Any) -> None:
        if getattr(_local, "is_ours", False) and green.patched_by("_thread") and (hub := green.Hub.home()):
            hub.spawn(lambda: self._logger.log(level, message, *args, exc_info=error))
        else:
            # A filter or handler of the program must not end a renewal, or keep a loss from being signalled.
            with suppress(Exception):
                self._logger.log(level, message, *args, exc_info=error, stacklevel=3)
