"""A call of one of the application's functions, which the supervisor starts and never has to wait for."""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

from .._core.threads import Signal


class Call:
    """A function that runs on a thread or as a task. Any thread may use this object."""

    def __init__(self) -> None:
        self.done = Signal()
        self.result: object = None
        self.error: BaseException | None = None
        # False if a step of the function may have outlived it.
        self.is_clean = True

    def cancel(self) -> None:
        """Interrupts the function, if that is possible and it would not notice the end of its term by itself."""

    def abort(self) -> None:
        """Interrupts the function, if that is possible."""


class Start(Protocol):
    """Starts functions in the application's style: on threads, or as tasks of its event loop."""

    def __call__(self, function: Callable[[], object], name: str, /) -> Call:
        """Starts a function. If that fails, the call is done and has the error."""
