"""Waits for a lease, works while it holds the lease, and hands it over."""

import tenure

with tenure.Client() as client, client.lease("nightly-report") as lease:
    print("holding it with token", lease.token)
    # The loss is told before anybody else can be granted the lease.
    if not lease.lost.wait(2):
        print("the work is done")
