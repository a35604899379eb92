"""A lifespan for FastAPI and Starlette that runs background work in only one of many workers."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager

from .._core.runtime import log
from ..aio import Election, Lease

# The seconds until a worker campaigns again after an error.
RETRY_DELAY = 1.0
# The seconds that cancelled work has at shutdown, before it is cancelled again.
SHUTDOWN_TIMEOUT = 10.0


def elected(
    election: Election, work: Callable[[Lease], Awaitable[object]]
) -> Callable[[object], AbstractAsyncContextManager[None]]:
    """Returns a lifespan that runs `work` while this worker is the elected leader. All workers serve requests.

    The work is cancelled at a loss and at shutdown. If it fails, the error is logged and another worker takes over. If
    it returns, this worker goes on leading, so that the others do not repeat it. Inside a lifespan of your own, write
    `async with elected(election, work)(app)`.
    """

    async def lead(lease: Lease) -> None:
        await work(lease)
        await lease.lost.wait()

    async def campaign() -> None:
        while True:
            try:
                await election.run(lead)
            except Exception:
                log.exception("The work of the elected leader, or its campaign, has failed and begins again.")
            await asyncio.sleep(RETRY_DELAY)

    @asynccontextmanager
    async def lifespan(_app: object) -> AsyncIterator[None]:
        task = asyncio.create_task(campaign())
        try:
            yield
        finally:
            # Work may swallow a cancellation, or turn it into another error.
            while task.cancel():
                await asyncio.wait([task], timeout=SHUTDOWN_TIMEOUT)

    return lifespan
