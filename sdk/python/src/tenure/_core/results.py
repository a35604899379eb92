"""Tells the cluster how the work of a hold went."""

from __future__ import annotations

from concurrent.futures import CancelledError
from datetime import datetime

from .._errors import Misuse
from .._info import HoldResult, Json
from .hold import Hold, NextRun
from .http import Request
from .reports import GOOD_EXITS, SIGNAL_EXITS, truncated
from .transport import Call


def set_result(hold: Hold, result: HoldResult) -> None:
    """Gives a hold the result that the application has chosen."""
    if not isinstance(result, HoldResult):
        raise Misuse("result must be HoldResult.success() or HoldResult.failure(code, message)")
    hold.result = result


def note_end(hold: Hold, kind: type[BaseException] | None, error: BaseException | None) -> None:
    """Gives a hold the result of its work, which has returned or has raised an exception.

    Work that was asked to stop has not failed. The text of an exception is left out, because it may have secrets.
    """
    hold.reporter.note_work(kind, error)
    if kind is None or (isinstance(error, SystemExit) and error.code in GOOD_EXITS):
        if hold.needs_success and not hold.is_over():
            hold.result = hold.result or HoldResult.success()
        return
    # A framework catches the exception, so the block around it ends normally.
    hold.needs_success = False
    if isinstance(error, SystemExit):
        has_failed = error.code not in SIGNAL_EXITS
    else:
        has_failed = issubclass(kind, Exception) and not issubclass(kind, CancelledError)
    if has_failed and not hold.is_over(or_yield=True) and not (hold.result and hold.result.failed):
        hold.result = HoldResult.failure(0, kind.__name__)


def timestamp(time: datetime) -> str:
    """Writes a time of UTC in whole seconds."""
    return time.strftime("%Y-%m-%dT%H:%M:%SZ")


def next_field(run: NextRun) -> Json:
    """Returns a next run in the form of the API."""
    return {name: timestamp(time) for name, time in zip(("dueTime", "startBy", "finishBy"), run) if time}


def result_field(result: HoldResult | None) -> Json:
    """Returns the field of a request for a result, if there is one."""
    if not result:
        return {}
    return {"result": {"failed": result.failed, "code": result.code, "message": truncated(result.message)}}


async def report(call: Call, request: Request, result: HoldResult | None, next_run: NextRun | None = None) -> Json:
    """Sends a release or a completion with its result and the next run."""
    fields: Json = {"next": next_field(next_run)} if next_run else {}
    return await call.unary(request._replace(fields={**request.fields, **fields, **result_field(result)}))
