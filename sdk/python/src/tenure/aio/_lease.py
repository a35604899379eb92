"""Leases and locks for asyncio."""

from __future__ import annotations

import asyncio
import sys

from .._base import BaseLease, BaseLock, BaseLost, BaseYieldRequested
from .._core.threads import caller, pause_for_memory
from .._durations import Timespan, optional_seconds


class Lost(BaseLost):
    """An event that is set once a hold is over, by a loss or by its release."""

    async def wait(self, timeout: float | Timespan | None = None) -> bool:
        """Waits for at most `timeout` seconds, and tells whether the hold is over."""
        return self._hold.reveal(await self._hold.ended(optional_seconds("timeout", timeout)))


class YieldRequested(BaseYieldRequested):
    """An event that is set once the holder is asked to finish its work and release."""

    async def wait(self, timeout: float | Timespan | None = None) -> bool:
        """Waits for at most `timeout` seconds and until the hold is over, and tells whether the event is set."""
        await self._hold.ended(optional_seconds("timeout", timeout), or_yield=True)
        return self.is_set()


class Lease(BaseLease):
    """One hold of a lease with its fencing `token`. It is renewed until it is released or lost, and never comes back.

    The end of its `async with` block releases it. A loss cancels the block, which then raises LeaseLost.
    """

    _guard: _Guard

    @property
    def lost(self) -> Lost:
        """Returns the event that is set `stop_before` seconds before the deadline at the latest."""
        return Lost(self._hold)

    @property
    def yield_requested(self) -> YieldRequested:
        """Returns the event that asks the holder to step down. The lease is still renewed for `yield_in` seconds."""
        return YieldRequested(self._hold)

    async def publish(self, data: str | bytes) -> None:
        """Replaces the data that others see, at most 4 KiB, and keeps the token. Raises LeaseLost after a loss."""
        await self._publish(data).result()

    async def release(self, *, successor: str = "") -> bool:
        """Ends the hold, and tells whether it lasted until now. After an error the client goes on trying.

        Raises LeaseLost if the lease was lost and no check has told you so, unless another exception is on its way. The
        waiter with the holder name `successor` is next, if there is one.
        """
        return self._judge_release(await self._release(successor=successor).result())

    async def __aenter__(self) -> Lease:
        self._begin_block(_task())
        self._guard = _Guard(self)
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        await self._leave(kind, True)

    async def _leave(self, kind: type[BaseException] | None, raise_on_loss: bool) -> bool:
        interrupted = self._guard.stop() and kind is asyncio.CancelledError
        with self._leaving(kind, raise_on_loss and (kind is None or interrupted)) as release:
            await release.result()
        return interrupted


class _Guard:
    """The task that cancels a block when its lease is lost."""

    def __init__(self, lease: Lease) -> None:
        body = asyncio.current_task()
        assert body is not None
        self._body = body
        self._cancelled = False
        if sys.version_info >= (3, 11):
            self._earlier_cancellations = body.cancelling()
        self._task = asyncio.create_task(self._run(lease))

    def stop(self) -> bool:
        """Tells whether only the loss has cancelled the block. Python counts cancellations since 3.11."""
        self._task.cancel()
        if sys.version_info >= (3, 11):
            return self._cancelled and self._body.uncancel() <= self._earlier_cancellations
        return self._cancelled

    async def _run(self, lease: Lease) -> None:
        while True:
            try:
                await lease.lost.wait()
                if lease._was_lost():
                    self._cancelled = self._body.cancel()
                return
            except MemoryError:
                pause_for_memory()


class Lock(BaseLock[Lease]):
    """A lock over all processes, which gives a new `Lease` each time. Tasks may share it."""

    _lease_type = Lease

    async def acquire(self, blocking: bool = True, timeout: float | Timespan | None = None) -> Lease | None:
        """Returns the lease, or None if somebody else holds it for `timeout` seconds (default: that of the lock).

        Raises NotApplied or OutcomeUnknown if no replica answers for the request timeout, which comes on top of
        `timeout`. Whatever a failed or cancelled call may have been granted is released.
        """
        owner = _task()
        if not (hold := await self._acquire(owner, blocking, timeout).result()):
            return None
        return self._hand_out(owner, hold)

    async def release(self) -> bool:
        """Releases what `acquire` has returned, as `Lease.release` does. Raises Misuse without one."""
        lease, release = self._acquired.release(_task())
        return lease._judge_release(await release.result())

    async def __aenter__(self) -> Lease:
        owner = _task()
        lease = self._enter(owner, self._granted(await self._acquire(owner).result()))
        return self._entered.add(owner, await lease.__aenter__())

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> bool:
        return await self._entered.take(_task())._leave(kind, self._raise_on_loss)


def _task() -> object:
    return asyncio.current_task() or caller()
