"""Refuses work whose body would run only after the release of its lease, and runs callbacks that are coroutines."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from typing import TypeVar

from ._core.runtime import log
from ._errors import Misuse

T = TypeVar("T")

_ADVICE = "a coroutine or generator would run after the release; use tenure.aio or a with block"
_ADVICE_FOR_RESULTS = (
    "the work has returned a coroutine, which would run after the release; "
    "finish it inside the work, or use a with block"
)


def refuse_lazy_function(function: object) -> None:
    """Raises Misuse if calling a function does not run its body."""
    kinds = inspect.iscoroutinefunction, inspect.isgeneratorfunction, inspect.isasyncgenfunction
    if any(is_lazy(function) for is_lazy in kinds):
        raise Misuse(_ADVICE)


def finished(result: T) -> T:
    """Returns the result of work. Raises Misuse for a coroutine that a lambda or a decorator has hidden.

    A generator counts as a value, like any other iterator: finished work may return one, such as that of `Path.glob`.
    """
    if inspect.iscoroutine(result):
        result.close()
        raise Misuse(_ADVICE_FOR_RESULTS)
    return result


def awaiting(callback: Callable[[], object]) -> Callable[[], None]:
    """Returns a function that calls `callback`, and runs a coroutine that it returns on the present event loop."""
    loop: asyncio.AbstractEventLoop | None = None
    with suppress(RuntimeError):
        loop = asyncio.get_running_loop()

    def call() -> None:
        result = callback()
        if not inspect.iscoroutine(result):
            return
        if loop is not None and loop.is_running():
            asyncio.run_coroutine_threadsafe(result, loop).add_done_callback(_log_unless_finished)
        else:
            asyncio.run(result)

    return call


def _log_unless_finished(callback: Future[object]) -> None:
    if callback.cancelled():
        log.warning("A callback was cancelled before it had finished, probably because its event loop has ended.")
        return
    try:
        callback.result()
    except Exception:
        log.exception("A callback has failed.")
