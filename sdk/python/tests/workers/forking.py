"""Forks while it holds a lease. The child ends in the ordinary way, with all its cleanup."""

import gc
import os
import sys

from journal import CLIENT

import tenure

with tenure.Client(**CLIENT) as client, client.lease("a", duration=3) as lease, client.watch("b") as events:
    if not (child := os.fork()):
        assert lease.lost_reason == "FORKED" and lease.lost.wait() and not lease.release()
        assert client.lease("a").acquire(blocking=False) is None
        gc.collect()
        with client.lease("b", duration=3) as own:
            assert not own.lost.wait(3.5)
        try:
            lease.check()
        except tenure.LeaseLost:
            sys.exit(0)
        sys.exit("the child believes that it holds the lease")
    assert os.waitpid(child, 0)[1] == 0
    assert f"-{child}-" in next(events).lease.holder
    lease.publish("still mine")
