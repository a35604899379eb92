import tenure
from datetime import datetime, timezone

client = tenure.Client()
scheduled_time = datetime.now(timezone.utc).replace(minute=0, second=0)

with client.once("report", due=scheduled_time) as run:  # The run is None if it is done already.
    if run:
        print("reporting with token", run.token)  # The end of the block completes the run and releases the lease.

with client.once("report", due=scheduled_time) as run:
    assert run is None
