"""Runs that happen at least once, because they count only when they are completed."""

from __future__ import annotations

from collections.abc import Callable
from datetime import datetime, timedelta

from .. import Client, Run, safe_name


def claim_run(
    client: Client,
    job: str,
    time: datetime,
    is_due_after: Callable[[datetime], bool] | None,
    *,
    timeout: float,
    duration: float = 15,
) -> Run | None:
    """Returns the run of a job at `time`, or None if another process has completed it.

    Processes have different times for one run, so `is_due_after` tells whether this is another run than that of a due
    time. Without it, the run is made in any case. Raises NotAcquired if the job runs elsewhere for `timeout` seconds.
    """
    name = safe_name(job)
    lease = client.get(name)
    if lease and lease.done_until:
        if not is_due_after:
            time = max(time, lease.done_until + timedelta(seconds=1))
        elif not is_due_after(lease.done_until):
            return None
    if lease and lease.held and lease.due_time and is_due_after and not is_due_after(lease.due_time):
        # With the due time of the holder, the completion of that run ends the wait.
        time = lease.due_time
    run = client.once(name, time, timeout=timeout, duration=duration).acquire()
    if run and run.previous_due_time and is_due_after and not is_due_after(run.previous_due_time):
        run.release()
        return None
    return run
