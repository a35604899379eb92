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
from .._election.term import BaseTerm

if TYPE_CHECKING:
    from typing_extensions import ParamSpec

    P = ParamSpec("P")


class TaskCall(Call):
    """A function that runs as a task. It is done when the task and its blocking steps have ended."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        super().__init__()
        self.task: asyncio.Task[None] | None = None
        # True while the task will notice its cancellation by itself. Interrupting it would only cut its cleanup short.
        self.is_listening = False
        self._loop = loop
        self._steps: set[asyncio.Task[Any]] = set()
        self._has_begun = self._is_interrupted = False
        # The tasks that were in `asyncio.to_thread` when this one was interrupted.
        self._in_thread: list[asyncio.Task[Any]] = []

    def start(self, function: Callable[[], object], name: str) -> None:
        """Creates the task. Only the event loop calls this."""
        self.task = self._loop.create_task(self._run(function), name=name)
        self.task.add_done_callback(self._note_end)

    def cancel(self) -> None:
        """Cancels the task, unless it has noticed the end of its term by itself."""
        self._post(lambda: None if self.is_listening else self._interrupt())

    def abort(self) -> None:
        """Cancels the task."""
        self._post(self._interrupt)

    async def run_step(self, step: Callable[[], T]) -> T:
        """Runs a blocking step on a thread. The call is not done before that step, even if its caller is cancelled."""
        task = self._loop.create_task(in_thread(step))
        self._steps.add(task)
        task.add_done_callback(self._note_end)
        return await asyncio.shield(task)

    async def _run(self, function: Callable[[], object]) -> None:
        self._has_begun = True
        try:
            result = function()
            self.result = await result if inspect.isawaitable(result) else result
        except BaseException as error:
            self.error = error

    def _post(self, function: Callable[[], object]) -> None:
        # The loop may be closed.
        with suppress(RuntimeError):
            self._loop.call_soon_threadsafe(function)

    def _interrupt(self) -> None:
        if self.task and not self.task.done():
            self._in_thread += filter(_awaits_thread, asyncio.all_tasks(self._loop))
            self._is_interrupted = self.task.cancel()

    def _note_end(self, ended: asyncio.Task[Any]) -> None:
        if ended in self._steps:
            self._steps.remove(ended)
            if ended.cancelled():
                # The loop is shutting down, and the thread runs on.
                self.is_clean = False
            else:
                ended.exception()
        if self._steps or not self.task or not self.task.done():
            return
        if not self._has_begun:
            self.error = asyncio.CancelledError()
        # Cancelling `asyncio.to_thread` ends the wait, and leaves the thread running.
        if any(task is self.task or task.cancelled() for task in self._in_thread):
            self.is_clean = False
        if isinstance(self.error, asyncio.CancelledError) and not self._is_interrupted:
            self.is_clean = False
        self._in_thread.clear()
        self.done.set()


def _awaits_thread(task: asyncio.Task[Any]) -> bool:
    awaited: object = task.get_coro()
    while inspect.iscoroutine(awaited):
        if awaited.cr_code is asyncio.to_thread.__code__:
            return True
        awaited = awaited.cr_await
    return False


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


class Cancelled:
    """An event that is set once the work must stop: after a loss, a yield request, a failed check or a shutdown."""

    def __init__(self, term: BaseTerm, call: TaskCall) -> None:
        self._term, self._call = term, call

    def is_set(self) -> bool:
        """Tells whether the work must stop. Reads the clock."""
        is_set = self._term.cancel_reason is not None
        self._set_listening(is_set)
        return is_set

    __bool__ = is_set

    async def wait(self, timeout: float | Timespan | None = None) -> bool:
        """Waits for at most `timeout` seconds, and tells whether the work must stop."""
        begun, limit = clock.now(), optional_seconds("timeout", timeout)
        self._set_listening(True)
        try:
            while pause := self._term._pause(begun, limit):
                await self._term._cancelled.arrived(pause)
        finally:
            is_set = self.is_set()
        return is_set

    def _set_listening(self, is_listening: bool) -> None:
        # Other threads have no event loop.
        with suppress(RuntimeError):
            if asyncio.current_task() is self._call.task:
                self._call.is_listening = is_listening


class Term(BaseTerm):
    """One term of the candidate `holder` in the election `name`. Send its fencing `token` with every write."""

    def __init__(self, session: Session, hold: Hold, call: TaskCall) -> None:
        super().__init__(session, hold)
        self._call = call

    @property
    def cancelled(self) -> Cancelled:
        """Returns the event that tells the work to return. Work that does not notice it is cancelled as a task."""
        return Cancelled(self, self._call)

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
