"""Leases and locks for threads."""

from __future__ import annotations

from .._base import BaseLease, BaseLock, BaseLost, BaseYieldRequested
from .._core.threads import caller
from .._durations import Timespan, optional_seconds


class Lost(BaseLost):
    """An event that is set once a hold is over, by a loss or by its release."""

    def wait(self, timeout: float | Timespan | None = None) -> bool:
        """Waits for at most `timeout` seconds, and tells whether the hold is over."""
        return self._hold.reveal(self._hold.wait(optional_seconds("timeout", timeout)))


class YieldRequested(BaseYieldRequested):
    """An event that is set once the holder is asked to finish its work and release."""

    def wait(self, timeout: float | Timespan | None = None) -> bool:
        """Waits for at most `timeout` seconds and until the hold is over, and tells whether the event is set."""
        self._hold.wait(optional_seconds("timeout", timeout), or_yield=True)
        return self.is_set()


class Lease(BaseLease):
    """One hold of a lease with its fencing `token`. It is renewed until it is released or lost, and never comes back.

    The end of its `with` block releases it, and raises LeaseLost if it was lost before.
    """

    @property
    def lost(self) -> Lost:
        """Returns the event that is set `stop_before` seconds before the deadline at the latest."""
        return Lost(self._hold)

    @property
    def yield_requested(self) -> YieldRequested:
        """Returns the event that asks the holder to step down. The lease is still renewed for `yield_in` seconds."""
        return YieldRequested(self._hold)

    def publish(self, data: str | bytes) -> None:
        """Replaces the data that others see, at most 4 KiB, and keeps the token. Raises LeaseLost after a loss."""
        self._publish(data).wait()

    def release(self, *, successor: str = "") -> bool:
        """Ends the hold, and tells whether it lasted until now. After an error the client goes on trying.

        Raises LeaseLost if the lease was lost and no check has told you so, unless another exception is on its way. The
        waiter with the holder name `successor` is next, if there is one.
        """
        return self._judge_release(self._release(successor=successor).wait())

    def __enter__(self) -> Lease:
        self._begin_block(caller())
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        self._leave(kind, True)

    def _leave(self, kind: type[BaseException] | None, raise_on_loss: bool) -> None:
        with self._leaving(kind, raise_on_loss and kind is None) as release:
            release.wait()


class Lock(BaseLock[Lease]):
    """A lock over all processes, which gives a new `Lease` each time. Threads may share it."""

    _lease_type = Lease

    def acquire(self, blocking: bool = True, timeout: float | Timespan | None = None) -> Lease | None:
        """Returns the lease, or None if somebody else holds it for `timeout` seconds (default: that of the lock).

        Raises NotApplied or OutcomeUnknown if no replica answers for the request timeout, which comes on top of
        `timeout`. Whatever a failed or interrupted call may have been granted is released.
        """
        owner = caller()
        if not (hold := self._acquire(owner, blocking, timeout).wait()):
            return None
        return self._hand_out(owner, hold)

    def release(self) -> bool:
        """Releases what `acquire` has returned, as `Lease.release` does. Raises Misuse without one."""
        lease, release = self._acquired.release(caller())
        return lease._judge_release(release.wait())

    def __enter__(self) -> Lease:
        owner = caller()
        lease = self._enter(owner, self._granted(self._acquire(owner).wait()))
        return self._entered.add(owner, lease.__enter__())

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        self._entered.take(caller())._leave(kind, self._raise_on_loss)
