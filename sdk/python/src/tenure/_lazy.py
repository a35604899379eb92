"""Refuses work whose body would run only after the release of its lease."""

from __future__ import annotations

import inspect
from typing import TypeVar

from ._errors import Misuse

T = TypeVar("T")

_ADVICE = "a coroutine or generator would run after the release; use tenure.aio or a with block"
_ADVICE_FOR_RESULTS = (
    "the work has returned a coroutine or generator, which would run after the release; "
    "finish it inside the work, or use a with block"
)


def refuse_lazy_function(function: object) -> None:
    """Raises Misuse if calling a function does not run its body."""
    kinds = inspect.iscoroutinefunction, inspect.isgeneratorfunction, inspect.isasyncgenfunction
    if any(is_lazy(function) for is_lazy in kinds):
        raise Misuse(_ADVICE)


def finished(result: T) -> T:
    """Returns the result of work. Raises Misuse for the body of a function that a lambda or a decorator has hidden.

    A generator expression counts as a value, like any other iterator.
    """
    if inspect.iscoroutine(result) or (inspect.isgenerator(result) and result.gi_code.co_name != "<genexpr>"):
        result.close()
        raise Misuse(_ADVICE_FOR_RESULTS)
    if inspect.isasyncgen(result):
        raise Misuse(_ADVICE_FOR_RESULTS)
    return result
