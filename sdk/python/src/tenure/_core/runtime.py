"""The background thread of a process, and the ways to wait for it.

Invariant: a forked child never uses the thread, a lock or a connection of its parent.
"""

from __future__ import annotations

import asyncio
import atexit
import logging
import os
import random
import selectors
import socket
import threading
import weakref
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from contextlib import suppress
from typing import Any, TypeVar

T = TypeVar("T")
Coro = Coroutine[Any, Any, T]

log = logging.getLogger("tenure")

# The seconds for which an ending process waits for releases that are on their way.
EXIT_TIMEOUT = 2.0

_forks = 0
# The runtimes of ancestors stay here, so that the garbage collector does not run their cleanup in a child.
_runtimes: dict[tuple[int, int], Runtime] = {}


def process() -> tuple[int, int]:
    """Identifies this process. The pid shows forks that skip Python's hooks, and the count shows a reused pid."""
    return os.getpid(), _forks


class _Loop(asyncio.SelectorEventLoop):
    async def getaddrinfo(self, host: Any, port: Any, **hints: int) -> Any:
        # The default executor refuses work once the main thread has ended, while other threads may still hold leases.
        addresses = await in_thread(lambda: socket.getaddrinfo(host, port, **hints))
        # One name may stand for all replicas, and the first of them may be frozen.
        return random.SystemRandom().sample(addresses, len(addresses))


class Runtime:
    """The event loop that all clients of one process share."""

    def __init__(self) -> None:
        # A child would share an epoll instance with its parent, and could take the parent's sockets out of it.
        self.loop = _Loop(getattr(selectors, "PollSelector", selectors.SelectSelector)())
        self.streams: weakref.WeakSet[asyncio.StreamWriter] = weakref.WeakSet()
        self.cleanups: set[asyncio.Task[Any]] = set()

    @staticmethod
    def current() -> Runtime:
        """Returns the runtime of this process, which the first call starts."""
        key = process()
        if key not in _runtimes:
            made = Runtime()
            if _runtimes.setdefault(key, made) is made:
                threading.Thread(target=made.loop.run_forever, name="tenure", daemon=True).start()
            else:
                made.loop.close()
        return _runtimes[key]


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
            raise TimeoutError(f"no answer came within {seconds:.2f} s")
        return task.result()
    finally:
        task.cancel()


async def in_thread(function: Callable[[], T]) -> T:
    """Calls a function that may block on a thread of its own, so that it holds up no renewal."""
    result: Future[T] = Future()
    result.set_running_or_notify_cancel()
    threading.Thread(target=settle, args=(result, function), name="tenure-call", daemon=True).start()
    return await asyncio.wrap_future(result)


def settle(future: Future[T], function: Callable[[], T]) -> None:
    """Gives a future the result or the error of a function."""
    try:
        future.set_result(function())
    except Exception as error:
        future.set_exception(error)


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
            for stream in list(runtime.streams):
                with suppress(OSError, AttributeError):
                    os.dup2(nothing.fileno(), stream.get_extra_info("socket").fileno(), inheritable=False)
        runtime.streams.clear()


@atexit.register
def _finish_cleanups() -> None:
    if runtime := _runtimes.get(process()):
        with suppress(Exception):
            asyncio.run_coroutine_threadsafe(drain(runtime.cleanups), runtime.loop).result(EXIT_TIMEOUT)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)
