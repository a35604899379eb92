"""Refuses work whose body would run only after the release of its lease."""

from __future__ import annotations

import inspect
from typing import TypeVar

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
