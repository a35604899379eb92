"""Groups and runs for asyncio."""

from __future__ import annotations

from collections.abc import Generator
from typing import TYPE_CHECKING, Any

from .._core import clock
from .._durations import Timespan
from .._errors import Misuse
from .._work import BaseOnce, BaseRun, BaseShardGroup
from ._lease import Lease, _task

if TYPE_CHECKING:
    from typing_extensions import Self


class ShardGroup(BaseShardGroup[Lease]):
    """An iterator of the shards that this worker is granted. The end of its `async with` block closes it.

    Each shard is a `Lease` with a `number`. Release it once its `yield_requested` is set and its work has stopped.
    """

    _lease_type = Lease

    async def next(self, timeout: float | Timespan | None = None) -> Lease:
        """Returns the next shard. Raises TimeoutError after `timeout` seconds, and StopAsyncIteration after `leave`.

        Raises Refused if the group has failed, as it does when another process joins with the same holder name.
        """
        begun = clock.now()
        while True:
            changed, was_over = self._group.changed, self._group.is_over
            if shard := self._take():
                return shard
            if was_over:
                raise StopAsyncIteration
            await changed.arrived(self._time_left(begun, timeout))

    async def leave(self) -> None:
        """Ends the place and the iteration, and sets `yield_requested` of all shards. They last until their release."""
        await self._leave().result()

    async def close(self, *, keep: bool = False) -> None:
        """Leaves. Shards that are still held are lost at once, and released after 0.25 s, or a `stop_before` you set.

        With `keep` they are not released, so a worker with the same `holder` and `reclaim` gets them within their
        duration.
        """
        await self._close(keep).result()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Lease:
        return await self.next()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


class Joining:
    """A worker that joins its group once it is awaited, or with its `async with` block. Both give the `ShardGroup`."""

    def __init__(self, group: ShardGroup) -> None:
        self._group = group
        self._has_begun = False

    def __await__(self) -> Generator[Any, None, ShardGroup]:
        return self.__aenter__().__await__()

    async def __aenter__(self) -> ShardGroup:
        if self._has_begun:
            raise Misuse("this worker has already joined; call shard_group again")
        self._has_begun = True
        await self._group._join().result()
        return self._group

    async def __aexit__(self, *_: object) -> None:
        await self._group.close()


class Run(BaseRun, Lease):
    """The lease for one due time. Its block completes it, unless the block raises or the lease is over by then."""

    async def complete(self) -> None:
        """Marks this and all earlier due times as done, and keeps the lease. Raises LeaseLost if the hold has ended."""
        await self._complete().result()

    async def __aenter__(self) -> Self:
        await super().__aenter__()
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        try:
            if self._has_succeeded(kind):
                await self.complete()
        except BaseException as error:
            await self._leave(type(error), True)
            raise
        await self._leave(kind, True)


class Once(BaseOnce[Run]):
    """The request for one run. Its block gets the `Run`, or None if that is done already."""

    _lease_type = Run

    async def acquire(self) -> Run | None:
        """Returns the run, which you must complete and release, or None if it is done already.

        Raises NotAcquired at the timeout, and NotApplied or OutcomeUnknown if no replica answers.
        """
        return self._run_of(await self._acquire().result())

    async def __aenter__(self) -> Run | None:
        if run := await self.acquire():
            self._entered[_task()] = await run.__aenter__()
        return run

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if run := self._entered.pop(_task(), None):
            await run.__aexit__(kind)
