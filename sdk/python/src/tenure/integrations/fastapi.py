"""A lifespan for FastAPI and Starlette that runs background work in only one of many workers."""

from __future__ import annotations

import asyncio
import os
import signal
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, contextmanager, suppress
from types import FrameType

from .. import StillRunning, TenureError
from .._core import clock
from .._core.runtime import log
from .._core.session import Job
from ..aio import Election, Term

# The seconds until a worker campaigns again after an error.
RETRY_DELAY = 1.0
# The exit code of a worker whose work does not stop, which is EX_TEMPFAIL.
EXIT_STILL_RUNNING = 75

Work = Callable[[Term], Awaitable[object]]


def elected(election: Election, work: Work) -> Callable[[object], AbstractAsyncContextManager[None]]:
    """Returns a lifespan that runs `work` while this worker is the elected leader. All workers serve requests.

    The rules of `Election.run_until` apply: the work must return once `term.cancelled` is set. If it fails, the error
    is logged, and another term begins when the lease has expired. If it returns early, this worker goes on leading, so
    that the others do not repeat it. If it does not stop, the process exits with the code 75.

    SIGTERM and SIGINT end the candidacy at once, even while the server waits for requests to finish. Inside a lifespan
    of your own, write `async with elected(election, work)(app)`.
    """

    @asynccontextmanager
    async def lifespan(_app: object) -> AsyncIterator[None]:
        shutdown = asyncio.Event()
        with _set_at_signals(shutdown):
            candidacy = asyncio.create_task(_campaign(election, work, shutdown))
            try:
                yield
            finally:
                shutdown.set()
                await candidacy

    return lifespan


async def _campaign(election: Election, work: Work, shutdown: asyncio.Event) -> None:
    last: Term | None = None

    async def lead(term: Term) -> None:
        nonlocal last
        last = term
        try:
            await work(term)
        except asyncio.CancelledError as error:
            if term.cancel_reason:
                raise
            # `run_until` would pass this on as a cancellation of the whole candidacy.
            raise RuntimeError("the work was cancelled during its term") from error
        await term.cancelled.wait()

    while not shutdown.is_set():
        try:
            await election.run_until(shutdown, lead)
            break
        except StillRunning:
            try:
                os.write(2, f"The worker exits, because the work of {last!r} did not stop.\n".encode())
            finally:
                os._exit(EXIT_STILL_RUNNING)
        except Exception:
            log.exception("The elected leader's work or its campaign failed. This worker remains a candidate.")
        with suppress(asyncio.TimeoutError):
            await asyncio.wait_for(shutdown.wait(), RETRY_DELAY)
    if last:
        await _outlast(last)


async def _outlast(term: Term) -> None:
    """Waits out a lease that was left to expire. Threads that its work has left behind have that time to finish."""
    session, hold = term._session, term._hold
    if hold.reason() == "WORK_FAILED" and (left := clock.now().until(hold.deadline)) > 0:
        log.warning("The shutdown waits %.1f s for the lease %s, because its work did not return.", left, term.name)
        # The lease expires by itself if no replica responds.
        with suppress(TenureError):
            await Job.cleanup(session, session.give_back(hold, left)).result()


@contextmanager
def _set_at_signals(shutdown: asyncio.Event) -> Iterator[None]:
    """Extends the server's signal handlers, because it ends the lifespan only after its last request, if at all."""
    loop = asyncio.get_running_loop()
    # Only the main thread can install a handler. Test clients run the lifespan on another one.
    numbers = (signal.SIGTERM, signal.SIGINT) if threading.current_thread() is threading.main_thread() else ()
    earlier = {int(number): handler for number in numbers if callable(handler := signal.getsignal(number))}

    def handle(number: int, frame: FrameType | None) -> None:
        # A later handler may still call this one after the loop is closed.
        with suppress(RuntimeError):
            loop.call_soon_threadsafe(shutdown.set)
        earlier[number](number, frame)

    for number in earlier:
        signal.signal(number, handle)
    try:
        yield
    finally:
        for number, handler in earlier.items():
            if signal.getsignal(number) is handle:
                signal.signal(number, handler)
