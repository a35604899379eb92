"""The background thread of a process, and the ways to wait for it.

Invariant: a forked child never uses the thread, a lock or a connection of its parent.
"""

from __future__ import annotations

import _socket
import asyncio
import atexit
import os
import socket
import weakref
from collections.abc import Callable, Coroutine
from contextlib import suppress
from random import SystemRandom
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from . import green
from .descriptors import Reserve
from .selector import new_selector
from .threads import Log, Signal, Standby, caller_is_alone, pause_for_memory, start_real

if TYPE_CHECKING:
    from .keepalive import Keepalive
    from .session import Session

T = TypeVar("T")
Coro = Coroutine[Any, Any, T]

log = Log()
# A forked child does not repeat these numbers, and the seed of a program has no effect on them.
random = SystemRandom()

# The seconds for which an ending process waits for releases that are on their way.
EXIT_TIMEOUT = 2.0

_forks = 0
# The runtimes of ancestors stay here, so that the garbage collector does not run their cleanup in a child.
_runtimes: dict[tuple[int, int], Runtime] = {}


def process() -> tuple[int, int]:
    """Identifies this process. The pid shows forks that skip Python's hooks, and the count shows a reused pid."""
    return os.getpid(), _forks


class _Loop(asyncio.SelectorEventLoop):
    def call_exception_handler(self, context: dict[str, Any]) -> None:
        # The callback that has failed may have been a timer of the renewals. `Runtime._run` sets those again.
        self.stop()
        super().call_exception_handler(context)

    async def getaddrinfo(self, host: Any, port: Any, **hints: int) -> Any:
        look_up = _socket.getaddrinfo if green.patched_by("socket") else socket.getaddrinfo
        # The default executor refuses work once the main thread has ended, while other threads may still hold leases.
        return await in_thread(lambda: look_up(host, port, **hints))


class Runtime:
    """The event loop that all clients of one process share."""

    def __init__(self) -> None:
        self.loop = _Loop(new_selector())
        # The checks of the debug mode compare ids of threads, which change when a program patches.
        self.loop.set_debug(False)
        self.reserve, self.standby = Reserve(), Standby()
        # The standby connections that the clients of this process have, or are opening.
        self.standby_connections: set[object] = set()
        # The last socket that has had each descriptor. It may be closed.
        self.sockets: dict[int, socket.socket] = {}
        self.cleanups: set[asyncio.Task[Any]] = set()
        self.closed_at_exit: weakref.WeakSet[Session] = weakref.WeakSet()
        self.keepalives: weakref.WeakSet[Keepalive] = weakref.WeakSet()
        # The time of the loop at which the last release begins that waits for work to stop.
        self.last_release = 0.0

    async def finish(self, alone: bool) -> None:
        """Waits for the releases of a process that ends."""
        for session in self.closed_at_exit:
            session.close_at_exit(alone)
        await drain(self.cleanups)

    @staticmethod
    def current() -> Runtime:
        """Returns the runtime of this process, which the first call starts."""
        key = process()
        if key not in _runtimes:
            made = Runtime()
            if _runtimes.setdefault(key, made) is made:
                made._start(key)
            else:
                made.loop.close()
        return _runtimes[key]

    def _start(self, key: tuple[int, int]) -> None:
        try:
            self.standby.start()
            start_real(self._run, "tenure")
        except RuntimeError:
            # The process can start no thread now, so a later call tries again.
            del _runtimes[key]
            raise

    def _run(self) -> None:
        """Runs the loop, and starts it again after an error, such as a failed allocation."""
        while not self.loop.is_closed():
            try:
                self.loop.call_soon(self._restart_timers)
                self.loop.run_forever()
            except Exception:
                pause_for_memory()

    def _restart_timers(self) -> None:
        for keepalive in self.keepalives:
            keepalive.restart()


def keep(task: asyncio.Task[T], tasks: set[asyncio.Task[Any]]) -> asyncio.Task[T]:
    """Keeps a task in a set while it runs."""
    tasks.add(task)
    task.add_done_callback(tasks.discard)
    task.add_done_callback(_mark_as_seen)
    return task


async def drain(tasks: set[asyncio.Task[Any]]) -> None:
    """Waits for the tasks of a set, and for those that are added meanwhile."""
    while tasks:
        await asyncio.wait(set(tasks))


async def within(seconds: float, work: Coro[T]) -> T:
    """Raises TimeoutError if the work takes longer. Before Python 3.12, `wait_for` could swallow a cancellation."""
    task = asyncio.create_task(work)
    task.add_done_callback(_mark_as_seen)
    try:
        await asyncio.wait([task], timeout=seconds)
        if not task.done():
            raise TimeoutError(f"no response arrived within {seconds:.2f} s")
        return task.result()
    finally:
        task.cancel()


class Outcome(Signal, Generic[T]):
    """The result or the error of a function that another thread calls."""

    _result: T
    _error: BaseException | None = None

    def settle(self, function: Callable[[], T]) -> None:
        """Calls the function, and wakes those who wait."""
        try:
            self._result = function()
        except Exception as error:
            self._error = error
        self.set()

    def get(self) -> T:
        """Returns the result that has arrived, or raises the error."""
        if self._error is not None:
            raise self._error
        return self._result


async def in_thread(function: Callable[[], T], start: Callable[[Callable[[], None], str], None] = start_real) -> T:
    """Calls a function that may block on a thread of its own, so that it holds up no renewal."""
    outcome: Outcome[T] = Outcome()
    try:
        start(lambda: outcome.settle(function), "tenure-call")
    except RuntimeError:
        # Python 3.12 starts no thread while the process ends, when a release may still need a token or an address.
        outcome.settle(function)
    await outcome.arrived()
    return outcome.get()


def _mark_as_seen(task: asyncio.Task[Any]) -> None:
    if not task.cancelled():
        task.exception()


def _after_fork() -> None:
    global _forks
    _forks += 1
    for runtime in _runtimes.values():
        runtime.loop.set_exception_handler(lambda *_: None)
        # An inherited socket would keep the place of a dead parent in a queue. Its number stays taken, because the
        # socket object may close it later.
        with open(os.devnull, "rb") as nothing:
            for opened in runtime.sockets.values():
                with suppress(OSError):
                    os.dup2(nothing.fileno(), opened.fileno(), inheritable=False)
        runtime.sockets.clear()


@atexit.register
def _finish_cleanups() -> None:
    if runtime := _runtimes.get(process()):
        finished, alone = Signal(), caller_is_alone() and runtime.standby.is_idle

        def finish() -> None:
            keep(asyncio.create_task(runtime.finish(alone)), tasks).add_done_callback(lambda _: finished.set())

        tasks: set[asyncio.Task[Any]] = set()
        runtime.loop.call_soon_threadsafe(finish)
        begun = runtime.loop.time()
        while not finished.wait(EXIT_TIMEOUT) and runtime.loop.time() < max(begun, runtime.last_release) + EXIT_TIMEOUT:
            pass


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)
