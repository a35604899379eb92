"""The term of `run_until` for asyncio, and the tasks in which that call runs the application's functions."""

from __future__ import annotations

import asyncio
import contextvars
import inspect
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any

from .._core import clock
from .._core.hold import Hold
from .._core.runtime import T, in_thread
from .._core.session import Session
from .._durations import Timespan, optional_seconds
from .._election.calls import Call
from .._election.run import Run
from .._election.term import BaseCancelled, BaseTerm
from ._lease import Lost

if TYPE_CHECKING:
    from typing_extensions import ParamSpec

    P = ParamSpec("P")


class TaskCall(Call):
    """A function that runs as a task. It is done when the task and its blocking steps have ended."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        super().__init__()
        self.task: asyncio.Task[None] | None = None
        # True if the work uses `term.cancelled`. Cancelling its task would only keep it from stopping in order.
        self.is_listening = False
        self._loop = loop
        self._steps: set[asyncio.Task[Any]] = set()

    def start(self, function: Callable[[], object], name: str) -> None:
        """Creates the task. Only the event loop calls this."""
        self.task = self._loop.create_task(self._run(function), name=name)
        self.task.add_done_callback(self._note_end)

    def cancel(self) -> None:
        """Cancels the task, unless it will notice the end of its term by itself."""
        self._post(lambda: None if self.is_listening else self._interrupt())

    def abort(self) -> None:
        """Cancels the task. That may cut its cleanup short, even if it then returns."""
        self.is_clean = False
        self._post(self._interrupt)

    async def run_step(self, step: Callable[[], T]) -> T:
        """Runs a blocking step on a thread. The call is not done before that step, even if its caller is cancelled."""
        task = self._loop.create_task(in_thread(step))
        self._steps.add(task)
        task.add_done_callback(self._note_end)
        return await asyncio.shield(task)

    async def _run(self, function: Callable[[], object]) -> None:
        try:
            result = function()
            self.result = await result if inspect.isawaitable(result) else result
        except BaseException as error:
            self.error = error
            # A signal handler raises these in whichever task is running, and asyncio then ends the loop.
            if isinstance(error, (SystemExit, KeyboardInterrupt)):
                raise

    def _post(self, function: Callable[[], object]) -> None:
        # The loop may be closed.
        with suppress(RuntimeError):
            self._loop.call_soon_threadsafe(function)

    def _interrupt(self) -> None:
        if self.task:
            self.task.cancel()

    def _note_end(self, ended: asyncio.Task[Any]) -> None:
        self._steps.discard(ended)
        if ended.cancelled() and ended is self.task:
            # The function has not begun.
            self.result = False
        elif ended.cancelled():
            # The loop is shutting down, and the thread of this step runs on.
            self.is_clean = False
        else:
            # This marks the exception as seen.
            ended.exception()
        if self.task and self.task.done() and not self._steps:
            self.done.set()


class Tasks:
    """Starts functions as tasks of the event loop that has made this object. Any thread may call it."""

    def __init__(self) -> None:
        self.loop, self._context = asyncio.get_running_loop(), contextvars.copy_context()

    def __call__(self, function: Callable[[], object], name: str, /) -> Call:
        """Starts a function, and awaits its result if that is awaitable."""
        return self.start(TaskCall(self.loop), function, name)

    def start(self, call: TaskCall, function: Callable[[], object], name: str) -> Call:
        """Starts a function in a call that was made before."""
        try:
            self.loop.call_soon_threadsafe(call.start, function, name, context=self._context.copy())
        except RuntimeError as error:
            call.error = error
            call.done.set()
        return call


class Cancelled(BaseCancelled):
    """An event that is set once the work must stop: after a loss, a yield request, a failed check or a shutdown."""

    async def wait(self, timeout: float | Timespan | None = None) -> bool:
        """Waits for at most `timeout` seconds, and tells whether the work must stop."""
        begun, limit = clock.now(), optional_seconds("timeout", timeout)
        while pause := self._term._pause(begun, limit):
            await self._term._cancelled.arrived(pause)
        return self.is_set()


class Term(BaseTerm):
    """One term of the candidate `holder` in the election `name`. Send its fencing `token` with every write."""

    def __init__(self, session: Session, hold: Hold, call: TaskCall) -> None:
        super().__init__(session, hold)
        self._call = call

    @property
    def cancelled(self) -> Cancelled:
        """Returns the event that tells the work to return. Work that never uses it is cancelled as a task."""
        self._call.is_listening = True
        return Cancelled(self)

    @property
    def lost(self) -> Lost:
        """Returns the event that is set once the lease has ended, for work that goes on after its cancellation."""
        return Lost(self._hold)

    async def publish(self, data: str | bytes) -> None:
        """Replaces the data that others see, at most 4 KiB, and keeps the token. Raises LeaseLost after a loss."""
        await self._publish(data).result()

    async def to_thread(self, step: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        """Runs a blocking step like `asyncio.to_thread`. The lease is not released before the step has ended."""
        self.check()
        return await self._call.run_step(partial(contextvars.copy_context().run, partial(step, *args, **kwargs)))


async def run_to_end(run: Run, shutdown: asyncio.Event) -> None:
    """Waits until the run has ended. A cancellation of the caller is a shutdown, and is raised after that."""

    run.start()
    forwarding = asyncio.create_task(shutdown.wait())
    # This also ends the run if the wait fails, as it does for an event of another loop.
    forwarding.add_done_callback(lambda _: run.shut_down())
    try:
        await run.done.arrived()
    except BaseException as error:
        run.shut_down()
        if isinstance(error, asyncio.CancelledError):
            await run.done.arrived()
            run.log_error()
        raise
    finally:
        forwarding.cancel()
    if run.error:
        raise run.error
    if forwarding.done():
        forwarding.result()
