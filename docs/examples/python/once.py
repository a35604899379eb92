"""Makes the report of today, unless another machine has made it."""

from datetime import datetime, timedelta, timezone

import tenure


def report(token: int) -> int:
    """Does the work, and returns the number of rows in the report."""
    print("reporting with token", token)
    return 42


# All machines name the same due time, which usually comes from your scheduler.
due = datetime.now(timezone.utc).replace(hour=0, minute=0, second=0)
with tenure.Client() as client, client.once("daily-report", due=due) as run:
    if run:  # The end of the block completes the run, unless it raises.
        run.set_next_due(due + timedelta(days=1))  # The job is overdue if nobody makes that run.
        rows = report(run.token)
        run.set_result(tenure.HoldResult(failed=rows == 0, message=f"{rows} rows"))
    else:
        print("the report is done already")
