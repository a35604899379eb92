"""The term of `run_until` for threads, and the threads on which that call runs the application's functions."""

from __future__ import annotations

import contextvars
from collections.abc import Callable
from typing import Protocol

from .._core import clock
from .._core.threads import start_callback
from .._durations import Timespan, optional_seconds
from .._election.calls import Call
from .._election.run import Run
from .._election.term import BaseCancelled, BaseTerm
from .._lazy import finished
from .lease import Lost

# The seconds between two looks at the shutdown event. Waiting for it would take a lock that a signal handler needs.
SHUTDOWN_POLL_INTERVAL = 0.02


class ShutdownEvent(Protocol):
    """A `threading.Event`, or anything else that can be asked in the same way."""

    def is_set(self) -> bool:
        """Tells whether the application wants to end."""


class Cancelled(BaseCancelled):
    """An event that is set once the work must stop: after a loss, a yield request, a failed check or a shutdown."""

    def wait(self, timeout: float | Timespan | None = None) -> bool:
        """Waits for at most `timeout` seconds, and tells whether the work must stop."""
        begun, limit = clock.now(), optional_seconds("timeout", timeout)
        while pause := self._term._pause(begun, limit):
            self._term._cancelled.wait(pause)
        return self.is_set()


class Term(BaseTerm):
    """One term of the candidate `holder` in the election `name`. Send its fencing `token` with every write."""

    @property
    def cancelled(self) -> Cancelled:
        """Returns the event that tells the work to return."""
        return Cancelled(self)

    @property
    def lost(self) -> Lost:
        """Returns the event that is set once the lease has ended, for work that goes on after its cancellation."""
        return Lost(self._hold)

    def publish(self, data: str | bytes) -> None:
        """Replaces the data that others see, at most 4 KiB, and keeps the token. Raises LeaseLost after a loss."""
        self._publish(data).wait()


class Threads:
    """Starts functions on daemon threads, so that stuck work cannot keep the process from ending."""

    def __init__(self) -> None:
        self._context = contextvars.copy_context()

    def __call__(self, function: Callable[[], object], name: str, /) -> Call:
        """Starts a function with the context variables of the caller of `run_until`."""
        call, context = Call(), self._context.copy()

        def run() -> None:
            try:
                call.result = finished(context.run(function))
            except BaseException as error:
                call.error = error
            call.done.set()

        try:
            start_callback(run, name)
        except RuntimeError as error:
            call.error = error
            call.done.set()
        return call


def run_to_end(run: Run, shutdown: ShutdownEvent) -> None:
    """Blocks until the run has ended. An exception of a signal handler is a shutdown, and is raised after that."""
    try:
        run.start()
        while not _has_ended(run, shutdown):
            pass
    except BaseException:
        if run.has_started:
            run.shut_down()
            run.done.wait()
            run.log_error()
        raise
    if run.error:
        raise run.error


def _has_ended(run: Run, shutdown: ShutdownEvent) -> bool:
    try:
        if shutdown.is_set():
            run.shut_down()
        return run.done.wait(SHUTDOWN_POLL_INTERVAL)
    except MemoryError:
        return False
