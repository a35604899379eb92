"""Fills the cap of standbys, and forks. The child must drop the standby of its parent, and may have one of its own."""

import os
import stat
import sys
import time

import tenure
from tenure._core import standby

standby.FIRST_DELAY = standby.LATER_DELAY = 0.1, 0.2
standby.MAX_PER_PROCESS = 1
keepers = []
standby_init = standby.StandbyConnection.__init__


def noting_init(self, owner):
    standby_init(self, owner)
    keepers.append(self)


def hold(name):
    client = tenure.Client(discovery=False)
    client.lease(name, duration=15).__enter__()
    return client


def descriptors():
    """Returns those of the standbys that are on offer."""
    offered = [it._connection for it in keepers if it._connection and it._connection.is_idle and not it._rejections]
    return [connection._writer.get_extra_info("socket").fileno() for connection in offered]


def await_standby():
    while not (found := descriptors()):
        time.sleep(0.1)
    return found[0]


standby.StandbyConnection.__init__ = noting_init
with hold("a"), hold("b"):
    await_standby()
    # Both clients have renewed by then.
    time.sleep(6)
    descriptor = await_standby()
    assert descriptors() == [descriptor]
    if not (child := os.fork()):
        assert not stat.S_ISSOCK(os.fstat(descriptor).st_mode)
        keepers.clear()
        with hold("c"):
            await_standby()
        sys.exit(0)
    assert os.waitpid(child, 0)[1] == 0
    assert stat.S_ISSOCK(os.fstat(await_standby()).st_mode)
assert not descriptors()
