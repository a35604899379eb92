"""Which thread, greenlet or task has which lease of a lock, and what happens if another one releases it."""

from __future__ import annotations

import weakref
from typing import TYPE_CHECKING, Generic, TypeVar

from ._core.hold import Hold
from ._core.runtime import log
from ._core.session import Job
from ._errors import Misuse

if TYPE_CHECKING:
    from ._base import BaseLease

L = TypeVar("L", bound="BaseLease")

# The holds of all locks of the process, by owner, cluster and lease. A function that calls itself makes a new lock.
holds: weakref.WeakValueDictionary[tuple[object, tuple[str, ...], str], Hold] = weakref.WeakValueDictionary()


class Owned(Generic[L]):
    """The leases that threads or tasks have from one lock. A thread that has lost must not release its successor.

    Frameworks may release on another thread than they acquire, unless the lock is `reentrant`.
    """

    def __init__(self, *, reentrant: bool = False) -> None:
        self._reentrant = reentrant
        self._entries: dict[L, object] = {}
        # The owners whose last acquire has not returned a lease.
        self._empty_handed: weakref.WeakSet[object] = weakref.WeakSet()

    def add(self, owner: object, lease: L) -> L:
        """Notes a lease until `take` returns it."""
        self._entries[lease] = owner
        return lease

    def begins_acquire(self, owner: object) -> None:
        """Notes that an owner has nothing to release until it calls `ends_acquire`."""
        self._empty_handed.add(owner)

    def ends_acquire(self, owner: object) -> None:
        """Notes that the acquire of an owner has succeeded."""
        self._empty_handed.discard(owner)

    def acquired(self, owner: object, lease: L) -> L:
        """Notes a lease, and forgets the earlier holds of its owner and those that were released without the lock.

        An owner may have several subleases, so those stay.
        """
        self.ends_acquire(owner)
        for earlier, other in self._entries.copy().items():
            is_replaced = other is owner and earlier._hold is not lease._hold and None in (earlier.number, lease.number)
            if is_replaced or earlier._hold.given_back or earlier._has_left():
                self._entries.pop(earlier, None)
        return self.add(owner, lease)

    def find(self, owner: object, *, only_own: bool = False) -> L | None:
        """Returns the newest lease of this owner, or else the oldest of another."""
        entries = {lease: other for lease, other in self._entries.copy().items() if not lease._has_left()}
        fallback = None if self._reentrant or only_own else next(iter(entries), None)
        return next((lease for lease in reversed(entries) if entries[lease] is owner), fallback)

    def take(self, owner: object) -> L:
        """Returns the same as `find`, and forgets it."""
        while lease := self.find(owner):
            if self._entries.pop(lease, None) is not None:
                return lease
        raise Misuse("the lock is not acquired; call release once for each acquire that has returned a lease")

    def release(self, owner: object) -> tuple[L, Job[bool]]:
        """Releases what `take` returns. Another owner whose lease this ends by mistake keeps it, or is told."""
        has_failed = owner in self._empty_handed
        self._empty_handed.discard(owner)
        self._forget_released(owner)
        lease = self.find(owner)
        is_foreign = lease is not None and self._entries.get(lease, owner) is not owner
        if lease and is_foreign and has_failed and lease._block_owner not in (None, owner):
            raise Misuse(f"the block of another thread or task holds {lease.name}; release only what you have acquired")
        lease = self.take(owner)
        # A refusal could leave the lease held for ever: a thread of a pool may release for another after a failure.
        as_loss = is_foreign and has_failed and lease.valid
        if as_loss:
            log.warning(
                "A thread or task whose acquire has failed is releasing %s, so its current holder loses it. "
                "Release only after an acquire that has returned a lease.",
                lease.name,
            )
        return lease, lease._release(as_loss=as_loss)

    def _forget_released(self, owner: object) -> None:
        """Keeps the subleases that an owner has released without the lock from hiding those that it still has."""
        own = [lease for lease, other in self._entries.copy().items() if other is owner]
        released = [lease for lease in own if lease._hold.given_back]
        for lease in released if len(released) < len(own) else ():
            self._entries.pop(lease, None)
