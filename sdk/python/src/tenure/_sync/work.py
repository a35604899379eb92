"""Groups and runs for threads."""

from __future__ import annotations

from typing import TYPE_CHECKING

from .._core import clock
from .._core.threads import caller
from .._durations import Timespan
from .._work import BaseOnce, BaseRun, BaseShardGroup
from .lease import Lease

if TYPE_CHECKING:
    from typing_extensions import Self


class ShardGroup(BaseShardGroup[Lease]):
    """An iterator of the shards that this worker is granted. The end of its `with` block closes it.

    Each shard is a `Lease` with a `number`. Release it once its `yield_requested` is set and its work has stopped.
    """

    _lease_type = Lease

    def next(self, timeout: float | Timespan | None = None) -> Lease:
        """Returns the next shard. Raises TimeoutError after `timeout` seconds, and StopIteration after `leave`.

        Raises Refused if the group has failed, as it does when another process joins with the same holder name.
        """
        begun = clock.now()
        while True:
            changed, was_over = self._group.changed, self._group.is_over
            if shard := self._take():
                return shard
            if was_over:
                raise StopIteration
            changed.wait(self._time_left(begun, timeout))

    def leave(self) -> None:
        """Ends the place and the iteration, and sets `yield_requested` of all shards. They last until their release."""
        self._leave().wait()

    def close(self, *, keep: bool = False) -> None:
        """Leaves. Shards that are still held are lost at once, and released after 0.25 s, or a `stop_before` you set.

        With `keep` they are not released, so a worker with the same `holder` and `reclaim` gets them within their
        duration.
        """
        self._close(keep).wait()

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Lease:
        return self.next()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class Run(BaseRun, Lease):
    """The lease for one due time. Its block completes it, unless the block raises or the lease is over by then."""

    def complete(self) -> None:
        """Marks this and all earlier due times as done, and keeps the lease. Raises LeaseLost if the hold has ended."""
        self._complete().wait()

    def __enter__(self) -> Self:
        super().__enter__()
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        try:
            if self._has_succeeded(kind):
                self.complete()
        except BaseException as error:
            self._leave(type(error), True)
            raise
        self._leave(kind, True)


class Once(BaseOnce[Run]):
    """The request for one run. Its block gets the `Run`, or None if that is done already."""

    _lease_type = Run

    def acquire(self) -> Run | None:
        """Returns the run, which you must complete and release, or None if it is done already.

        Raises NotAcquired at the timeout, and NotApplied or OutcomeUnknown if no replica answers.
        """
        return self._run_of(self._acquire().wait())

    def __enter__(self) -> Run | None:
        if run := self.acquire():
            self._entered[caller()] = run.__enter__()
        return run

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if run := self._entered.pop(caller(), None):
            run.__exit__(kind)
