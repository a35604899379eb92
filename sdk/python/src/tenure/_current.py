"""The lease of a function that gets none as an argument."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

from ._base import BaseLease
from ._errors import Misuse

_current: ContextVar[BaseLease | None] = ContextVar("tenure_lease", default=None)


def current_lease() -> BaseLease:
    """Returns the lease of the singleton, job or command that is running. Raises Misuse elsewhere."""
    if lease := _current.get():
        return lease
    raise Misuse("no singleton is running here; call current_lease inside a function with @client.singleton")


@contextmanager
def running_under(lease: BaseLease) -> Iterator[None]:
    """Makes a lease the current one for a block."""
    lease._hold.has_callback = True
    earlier = _current.set(lease)
    try:
        yield
    finally:
        _current.reset(earlier)
