"""The runs of a job: holds with a due time, which the cluster grants until one of them is completed."""

from __future__ import annotations

import asyncio
from datetime import datetime, timezone

from .._errors import Misuse, NotAcquired, Refused
from .._info import HoldResult
from .acquire import AlreadyDone, LeaseOptions, Spec, acquire
from .bid import refuse_share
from .hold import Hold
from .http import Request
from .keepalive import lost_error
from .results import report
from .session import Session
from .transport import Call, lease_path

_FIRST_DUE_TIME = datetime.fromtimestamp(1, timezone.utc)


def run_spec(namespace: str, name: str, due: object, options: LeaseOptions) -> Spec:
    """Describes the lease of one run. Raises Misuse unless `due` names a moment."""
    refuse_share(options, "a run")
    return Spec(namespace, name, options, due_time_of(due))


def due_time_of(due: object) -> datetime:
    """Returns a due time in UTC and in whole seconds. Raises Misuse unless `due` names a moment."""
    if not isinstance(due, datetime) or due.utcoffset() is None:
        raise Misuse(f"due must be a datetime with a time zone, such as datetime.now(timezone.utc), not {due!r}")
    if due < _FIRST_DUE_TIME:
        raise Misuse(f"due must be after the start of 1970, not {due.isoformat()}")
    return due.astimezone(timezone.utc).replace(microsecond=0)


async def once(session: Session, spec: Spec, wait: float, at_most_once: bool) -> Hold | None:
    """Returns the hold of a run, or None if it is done. Raises NotAcquired if neither comes within `wait` seconds."""
    try:
        hold = await acquire(session, spec, wait)
    except AlreadyDone:
        return None
    if not hold:
        raise NotAcquired(f"another client holds {spec.name}, and the run is not done yet; use a longer timeout")
    if at_most_once:
        try:
            await complete(session, hold, None)
        except (Exception, asyncio.CancelledError):
            session.release(hold)
            raise
        hold.is_final = hold.needs_success = True
    return hold


async def complete(session: Session, hold: Hold, result: HoldResult | None) -> None:
    """Marks the due time of a hold as done. The cluster decides whether the hold still counts."""
    request = Request("POST", lease_path(hold.namespace, hold.name) + "/complete", {"token": hold.token})
    try:
        await report(Call(session), request, result, hold.next_run)
    except Refused as error:
        if error.reason not in ("HOLD_ENDED", "LEASE_NOT_FOUND"):
            raise
        hold.rejected(error.metadata.get("reason", "UNKNOWN_TOKEN"))
        hold.reveal(True)
        raise lost_error(hold) from None
    # The cluster ignores the result of a second completion, so the release must bring it.
    hold.is_done, hold.result = True, hold.result or result
