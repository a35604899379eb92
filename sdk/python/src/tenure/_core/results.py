"""Tells the cluster how the work of a hold went."""

from __future__ import annotations

from concurrent.futures import CancelledError
from datetime import datetime

from .._errors import TOO_OLD, Misuse
from .._info import HoldResult, Json
from .hold import Hold
from .http import Request
from .transport import Call

MAX_MESSAGE_BYTES = 256
# A program exits with one of these after its work, or at SIGINT or SIGTERM.
_ORDERLY_EXITS = (None, 0, 130, 143)


def note_exception(hold: Hold, kind: type[BaseException], error: BaseException | None) -> None:
    """Makes an exception the failure of a hold, unless the work was asked to stop. Its text may have secrets."""
    if isinstance(error, SystemExit):
        has_failed = error.code not in _ORDERLY_EXITS
    else:
        has_failed = issubclass(kind, Exception) and not issubclass(kind, CancelledError)
    if has_failed and not hold.is_over(or_yield=True) and not (hold.result and hold.result.failed):
        hold.result = HoldResult.failure(0, kind.__name__)


async def report(call: Call, request: Request, result: HoldResult | None, next_due: datetime | None = None) -> Json:
    """Sends a release or a completion with a result, and again without one to a replica that is too old for it."""
    if result:
        message = result.message.encode(errors="replace")[:MAX_MESSAGE_BYTES].decode(errors="ignore")
        fields = {**request.fields, "result": {"failed": result.failed, "code": result.code, "message": message}}
        if next_due:
            fields["next"] = {"dueTime": next_due.strftime("%Y-%m-%dT%H:%M:%SZ")}
        try:
            return await call.unary(request._replace(fields=fields))
        except Misuse as error:
            if TOO_OLD not in str(error):
                raise
    return await call.unary(request)
