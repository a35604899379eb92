import tenure
from datetime import timedelta

client = tenure.Client(release_at_exit=True)
lock = client.lease("account", reentrant=True, duration=timedelta(minutes=1))

with lock as outer, lock as inner:
    assert inner.token == outer.token
