"""The faults of replicas and of the cluster. Each is a context that injects the fault, and heals it on exit."""

from __future__ import annotations

import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from pathlib import Path
from typing import NamedTuple

from behaviour.checks import expect_equal
from cluster import NODES
from waiting import PATIENCE, until

from .network import BAD
from .testbed import Testbed
from .timeline import BOUND

OUTAGE = 30


class Fault(NamedTuple):
    inject: Callable[[Testbed], AbstractContextManager[None]]
    raft_leader: int = 1
    # There is no quorum until `inject` has returned.
    is_outage: bool = False
    # The seconds by which responses are late.
    delay: float = 0

    @property
    def takeover_bound(self) -> int:
        return 60 if self.delay else BOUND


@contextmanager
def killed(bed: Testbed) -> Iterator[None]:
    bed.cluster.kill(BAD)
    yield
    bed.cluster.start(BAD)


@contextmanager
def frozen(bed: Testbed) -> Iterator[None]:
    bed.cluster.suspend(BAD)
    yield
    bed.cluster.resume()


@contextmanager
def dropped(bed: Testbed, ports: tuple[str, ...] = ()) -> Iterator[None]:
    bed.network.drop(*ports)
    yield
    bed.network.change(dropped=())


@contextmanager
def hung_disk(bed: Testbed) -> Iterator[None]:
    bed.cluster.delay_syncs(3600)
    yield
    bed.cluster.delay_syncs(0)


@contextmanager
def frozen_thread(bed: Testbed, name: str = "") -> Iterator[None]:
    """Without a name it is the main thread, which runs Raft. A supervisor would heal this by a restart."""
    pid = bed.cluster.processes[BAD].pid
    tasks = Path(f"/proc/{pid}/task").iterdir()
    thread = next(task.name for task in tasks if (task / "comm").read_text().strip() == name) if name else str(pid)
    command = [sys.executable, "-IS", Path(__file__).with_name("freeze.py"), thread]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as tracer:
        try:
            expect_equal(tracer.stdout.readline(), b"frozen\n", "the output of freeze.py")
            yield
            bed.cluster.kill(BAD)
        finally:
            tracer.kill()
    bed.cluster.start(BAD)


@contextmanager
def empty(bed: Testbed) -> Iterator[None]:
    """The replica restarts without its volume, and gets it back later."""
    cluster = bed.cluster
    data, volume = cluster.dir / str(BAD), cluster.dir / "volume"
    # The restart would otherwise move all clients away before the empty replica listens.
    bed.admit_clients(BAD)
    cluster.kill(BAD)
    data.rename(volume)
    cluster.start(BAD)
    until(lambda: cluster.page(BAD, "/healthz"), "the empty replica runs")
    time.sleep(1)
    bed.admit_clients(*NODES)
    yield
    cluster.kill(BAD)
    shutil.rmtree(data)
    volume.rename(data)
    cluster.start(BAD)


@contextmanager
def rolling_restart(bed: Testbed) -> Iterator[None]:
    for node in reversed(NODES):
        bed.cluster.processes[node].terminate()
        expect_equal(bed.cluster.processes[node].wait(PATIENCE), 0, f"the exit code of replica {node}")
        bed.cluster.start(node)
        bed.cluster.wait_until_ready()
    yield


@contextmanager
def no_quorum(bed: Testbed) -> Iterator[None]:
    others = [node for node in NODES if node != BAD]
    for node in others:
        bed.cluster.kill(node)
    time.sleep(OUTAGE)
    for node in others:
        bed.cluster.start(node)
    bed.cluster.wait_until_ready()
    yield


@contextmanager
def late(bed: Testbed, seconds: float) -> Iterator[None]:
    bed.network.delay_responses(seconds)
    yield
    bed.network.delay_responses(0)
    # Late responses are still on their way.
    time.sleep(seconds)


REPLICA_FAULTS = {
    "partitioned": Fault(partial(dropped, ports=("peer",))),
    "killed": Fault(killed),
    "frozen": Fault(frozen),
    "dropped": Fault(dropped),
    "hung-disk": Fault(hung_disk),
    "frozen-client-thread": Fault(partial(frozen_thread, name="clients")),
    "frozen-raft-thread": Fault(frozen_thread),
    "empty": Fault(empty),
}
FAULTS = {
    **{f"follower-{name}": fault for name, fault in REPLICA_FAULTS.items()},
    **{f"leader-{name}": fault._replace(raft_leader=BAD) for name, fault in REPLICA_FAULTS.items()},
    "rolling-restart": Fault(rolling_restart),
    "no-quorum": Fault(no_quorum, is_outage=True),
    **{f"late-{seconds}": Fault(partial(late, seconds=seconds), delay=seconds) for seconds in (2.3, 4.5)},
}
