"""The way to several leases at once.

Invariant: all callers take leases in one order, and a caller gets all of its leases or keeps none.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Sequence

from .._errors import Misuse, Refused
from . import clock
from .acquire import Spec, acquire
from .hold import Hold
from .session import Session
from .threads import Signal


def check_set(specs: Sequence[Spec]) -> None:
    """Raises Misuse for a set that is empty, or that could wait for itself."""
    if not specs:
        raise Misuse("locks is empty; pass at least one lock to acquire_all")
    seen = set()
    for spec in specs:
        if spec.path in seen:
            raise Misuse(f"locks has {spec.namespace}/{spec.name} twice; name each lease once")
        seen.add(spec.path)


async def acquire_all(session: Session, specs: Sequence[Spec], wait: float) -> list[Hold] | None:
    """Returns the holds in the order of `specs`, or None if it has not got them all within `wait` seconds."""
    begun = clock.now()

    def rest_of_wait() -> float:
        return max(0, wait - clock.since(begun))

    ordered = sorted(specs, key=lambda spec: (spec.namespace, spec.name))
    while True:
        holds: dict[Spec, Hold] = {}
        try:
            if await _attempt(session, ordered, rest_of_wait, holds):
                return [holds[spec] for spec in specs]
        except (Misuse, Refused):
            await _release(session, holds.values())
            raise
        except (Exception, asyncio.CancelledError):
            # The caller has gone, or no replica answers, so nobody waits for these releases.
            _release(session, holds.values())
            raise
        await _release(session, holds.values())
        if not rest_of_wait():
            return None


async def _attempt(
    session: Session, specs: Sequence[Spec], rest_of_wait: Callable[[], float], holds: dict[Spec, Hold]
) -> bool:
    """Fills `holds` until one is denied, lost or asked to yield, and tells whether all can be used."""
    over = Signal()

    async def take() -> None:
        for spec in specs:
            if not (hold := await acquire(session, spec, rest_of_wait())):
                return
            holds[spec] = hold
            hold.listen(over.set, or_yield=True)

    taking = session.spawn(take())
    taking.add_done_callback(lambda _: over.set())
    try:
        await over.arrived()
        if taking.done():
            taking.result()
    finally:
        taking.cancel()
    return len(holds) == len(specs) and not any(hold.is_over(or_yield=True) for hold in holds.values())


def _release(session: Session, holds: Iterable[Hold]) -> asyncio.Future[object]:
    """Starts the releases, which go on if their caller is cancelled. A hold whose release fails runs out."""
    releases = []
    for hold in holds:
        hold.end("RELEASED", resigned=True)
        releases.append(session.clean_up(session.give_back(hold)))
    return asyncio.shield(asyncio.gather(*releases, return_exceptions=True))
