"""Makes the report of today, unless another machine has made it."""

from datetime import datetime, timezone

import tenure

# All machines name the same due time, which usually comes from your scheduler.
due = datetime.now(timezone.utc).replace(hour=0, minute=0, second=0)
with tenure.Client() as client, client.once("daily-report", due=due) as run:
    if run:  # The end of the block completes the run, unless it raises.
        print("reporting with token", run.token)
    else:
        print("the report is done already")
