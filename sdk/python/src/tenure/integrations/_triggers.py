"""What the triggers of APScheduler say about the times of runs."""

from __future__ import annotations

import copy
from datetime import datetime, timedelta, timezone
from typing import Any

from apscheduler.triggers.interval import IntervalTrigger

from ._runs import Schedule

# The seconds by which times differ after their way through floating-point numbers.
_ROUNDING = 0.001


def is_due(trigger: Any, last: datetime, time: datetime) -> bool:
    """Tells whether a run at `time` is another one than that at `last`."""
    # Each process counts intervals from its own start and has its own jitter, so their times for one run differ.
    last = last.astimezone(time.tzinfo)
    following = _without_jitter(trigger).get_next_fire_time(last, last) or time
    return bool(last.timestamp() < time.timestamp() and following.timestamp() <= time.timestamp())


def is_planned(trigger: Any, previous: datetime | None, time: datetime) -> bool:
    """Tells whether the trigger has chosen a time. `previous` is the time of the run before it in this process."""
    jitter, plain = getattr(trigger, "jitter", None) or 0, _without_jitter(trigger)
    earliest = datetime.fromtimestamp(time.timestamp() - jitter - _ROUNDING, timezone.utc).astimezone(time.tzinfo)
    planned = [plain.get_next_fire_time(None, earliest), previous and plain.get_next_fire_time(previous, previous)]
    return any(it and -_ROUNDING <= time.timestamp() - it.timestamp() <= jitter + _ROUNDING for it in planned)


def schedule_of(trigger: Any, time: datetime, periods_late: int = 0) -> Schedule:
    """Returns the due times of a trigger, which has chosen `time`."""
    plain = _without_jitter(trigger)

    def following(last: datetime) -> datetime | None:
        last = last.astimezone(time.tzinfo)
        found: datetime | None = plain.get_next_fire_time(last, last)
        return found

    # A process that is restarted just before a run waits for a whole interval again.
    periods_late += isinstance(trigger, IntervalTrigger)
    return Schedule(following, timedelta(seconds=getattr(trigger, "jitter", None) or 0), periods_late)


def _without_jitter(trigger: Any) -> Any:
    if getattr(trigger, "jitter", None):
        trigger = copy.copy(trigger)
        trigger.jitter = None
    return trigger
