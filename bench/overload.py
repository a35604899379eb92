#!/usr/bin/env python3
"""Counts the leases that an event costs while each replica has a quota of CPU. It needs root, for the cgroups.

    TENURE_BIN_DIR=target/release bench/overload.py --quota 5 pause
    TENURE_BIN_DIR=target/release bench/overload.py --quota 4 --tls kill

The holders are those of `tenure-bench holders`: each has a connection and a lease of 15 s. The event `none` shows
whether the quota carries the steady load.
"""

from __future__ import annotations

import argparse
import math
import os
import resource
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "sdk-tests"))
from cluster import BIN_DIR, CALM, Cluster
from secure import SecureCluster
from waiting import until

DURATION_S = 15
PAUSE_S = 4
# The share of the holders that a port takes when a replica is killed: two survivors have just room for all.
ROOM = 0.53
PERIOD_US = 100_000


@contextmanager
def limited(pid: int, percent: float) -> Iterator[None]:
    """Gives a process this share of one core, in a cgroup of version 1 or 2."""
    root = Path("/sys/fs/cgroup")
    is_version_1 = (root / "cpu/cpu.cfs_quota_us").exists()
    parent = root / "cpu" if is_version_1 else root
    group = parent / f"tenure-overload-{pid}"
    quota_us = round(PERIOD_US * percent / 100)
    group.mkdir()
    try:
        if is_version_1:
            (group / "cpu.cfs_quota_us").write_text(str(quota_us))
        else:
            (group / "cpu.max").write_text(f"{quota_us} {PERIOD_US}")
        (group / "cgroup.procs").write_text(str(pid))
        yield
    finally:
        for member in (group / "cgroup.procs").read_text().split():
            (parent / "cgroup.procs").write_text(member)
        group.rmdir()


def raft_leader(cluster: Cluster) -> int | None:
    """Reads the metrics, because they need no credentials."""
    leaders = (node for node in cluster.nodes if "\ntenure_is_raft_leader 1" in cluster.page(node, "/metrics"))
    return next(leaders, None)


def cause(event: str, cluster: Cluster) -> None:
    if event == "kill":
        cluster.kill(until(lambda: raft_leader(cluster), "there is a Raft leader"))
    elif event == "pause":
        cluster.suspend()
        time.sleep(PAUSE_S)
        cluster.resume()


def count_lost(event: str, holders: int, quota: float, has_tls: bool) -> int:
    with ExitStack() as stack:
        cluster = SecureCluster(CALM) if has_tls else Cluster(CALM)
        cluster.settings["limits.connections_per_source"] = 1_000_000
        if event == "kill":
            cluster.settings["limits.connections"] = math.ceil(holders * ROOM)
        stack.enter_context(cluster)
        environment = os.environ | cluster.env
        if isinstance(cluster, SecureCluster):
            files = {"TENURE_CA": "ca.pem", "TENURE_CERT": "user-alice.pem", "TENURE_KEY": "user-alice.key"}
            environment |= {name: str(cluster.secrets / file) for name, file in files.items()}
        command = [str(BIN_DIR / "tenure-bench"), "hold", "0", str(holders)]
        process = subprocess.Popen(command, env=environment, text=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        stack.callback(process.kill)
        if process.stdout is None or process.stdout.readline() != "held\n":
            sys.exit("the holders did not acquire their leases")
        # The quota is for the steady load, and not for connecting.
        time.sleep(DURATION_S * 2 / 3)
        for replica in cluster.processes.values():
            stack.enter_context(limited(replica.pid, quota))
        time.sleep(DURATION_S * 2 / 3)
        cause(event, cluster)
        time.sleep(2 * DURATION_S)
        return int(process.communicate()[0])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("event", choices=["none", "pause", "kill"], help="all pause for 4 s, or the Raft leader dies")
    parser.add_argument("--quota", type=float, required=True, help="percent of one core for each replica, at least 1")
    parser.add_argument("--holders", type=int, default=3000, help="default: 3000")
    parser.add_argument("--tls", action="store_true", help="clients and replicas have certificates")
    arguments = parser.parse_args()
    if os.geteuid() != 0:
        parser.error("only root can create cgroups")
    if arguments.quota < 1:
        parser.error("the kernel does not accept a --quota below 1")
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    lost = count_lost(arguments.event, arguments.holders, arguments.quota, arguments.tls)
    print(f"{lost} of {arguments.holders} leases are lost")


if __name__ == "__main__":
    main()
