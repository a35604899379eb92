"""The options with which a request shares a lease and competes for it."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime
from typing import Any, NamedTuple

from .._errors import Misuse
from .._info import Json, duration_of

MAX_LIMIT = 2**32 - 1
MAX_PRIORITY = 2**63 - 1
# The largest `drain` and `preempt_after`, in seconds.
MAX_DELAY = 86_400
MAX_HOLDER_BYTES = 256


class Share(NamedTuple):
    """The part of a lease that one of several holders takes. A reader has the limit 0."""

    limit: int
    weight: int


class Bid:
    """The checked options of a request. `fields` are those of its message."""

    def __init__(self, options: Mapping[str, Any], due_time: datetime | None = None) -> None:
        self.share, self.due_time = _share(options), due_time
        priority = _whole("priority", options.get("priority"), -MAX_PRIORITY - 1, MAX_PRIORITY)
        self.fields: Json = {}
        if self.share:
            self.fields["share"] = self.share._asdict()
        if priority:
            self.fields["priority"] = str(priority)
        if due_time:
            self.fields["dueTime"] = f"{due_time:%Y-%m-%dT%H:%M:%SZ}"
        for option, field in ("preempt_after", "preemptAfter"), ("drain", "drain"):
            if options.get(option) is not None:
                self.fields[field] = delay_of(option, options[option])


def delay_of(option: str, seconds: float) -> str:
    """Writes `drain` or `preempt_after`. Raises Misuse if it is out of range."""
    if not 0 <= seconds <= MAX_DELAY:
        raise Misuse(f"{option} must be 0 to {MAX_DELAY} seconds, not {seconds}")
    return duration_of(seconds)


def successor_field(successor: object) -> Json:
    """Returns the field that names a successor, if there is one. Raises Misuse if it is no holder name."""
    if successor is None or successor == "":
        return {}
    if not isinstance(successor, str) or len(successor.encode()) > MAX_HOLDER_BYTES:
        raise Misuse(f"successor must be a holder name: a string of at most {MAX_HOLDER_BYTES} bytes")
    return {"successor": successor}


def refuse_share(options: Mapping[str, Any], what: str) -> None:
    """Raises Misuse if the options of something that has one holder ask for several."""
    for option in "limit", "weight", "shared":
        if options.get(option) is not None and options[option] is not False:
            raise Misuse(f"{what} has only one holder; leave {option} out")


def _share(options: Mapping[str, Any]) -> Share | None:
    limit, weight = (_whole(option, options.get(option), 1, MAX_LIMIT) for option in ("limit", "weight"))
    shared = options.get("shared")
    if shared is not None and not isinstance(shared, bool):
        raise Misuse(f"shared must be True or False, not {shared!r}; to set the number of holders, use limit")
    if shared and limit:
        raise Misuse("shared excludes limit, because any number of readers may hold a lease; leave one of them out")
    if weight and not limit:
        raise Misuse("weight needs a limit; add limit, or leave weight out")
    if weight and limit and weight > limit:
        raise Misuse(f"weight must be at most the limit of {limit}, not {weight}")
    if not shared and not limit:
        return None
    if options.get("reclaim"):
        raise Misuse(f"{'shared' if shared else 'limit'} excludes reclaim; leave one of them out")
    return Share(limit or 0, weight or 1)


def _whole(option: str, value: object, least: int, most: int) -> int | None:
    if value is None:
        return None
    if isinstance(value, bool) or not isinstance(value, int) or not least <= value <= most:
        raise Misuse(f"{option} must be a whole number from {least} to {most}, not {value!r}")
    return int(value)
