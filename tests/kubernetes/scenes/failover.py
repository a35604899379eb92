"""Faults of the replica that the kube-apiserver uses. The leaders exit if they cannot renew for 10 s."""

import errno
import socket
import time
import uuid
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from calls import Unanswered, lease_path
from control_plane import ELECTED
from lab import BALANCER, Lab
from machine import ALL_REPLICAS, REPLICAS, run
from waiting import PATIENCE, until

# The seconds for which a cut may keep the cluster from its Leases.
MAX_COST = 5.0
# A probe takes less than this on a machine that has a core for it.
USUAL_DELAY = 0.05


@contextmanager
def nobody_disturbed(lab: Lab) -> Iterator[None]:
    """Asserts that the same processes lead with the same tokens afterwards, and that no node was taken for dead."""

    def state() -> object:
        return [(lab.plane.leader(name), lab.token("kube-system", name)) for name in ELECTED], lab.ready_since()

    before = state()
    yield
    lab.tenure.wait_until_ready()
    assert state() == before


def replica_in_use(lab: Lab) -> int:
    """Makes a lease through the kube-apiserver, and returns the replica that has audited it."""

    def create() -> str | None:
        name = f"probe-{uuid.uuid4()}"
        lease = {"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": name}}
        return name if lab.plane.admin.send("POST", lease_path("default"), lease).status == 201 else None

    name = until(create, "a lease is created")
    return int(until(lambda: lab.tenure.audit(name=name), "the lease is in an audit")[0]["node"])


def outage(lab: Lab, what: str, faulty: int) -> float:
    """Waits until Leases are back after a fault that has just begun, and prints how long that took.

    Returns that time without the delays of a busy machine. These are measured between the reads, by probes of the
    kube-apiserver and of the sound replicas that need no majority.
    """
    began, delays = time.monotonic(), 0.0
    probes = [(lab.plane.admin, "/livez/ping")]
    probes += [(lab.tenure.client(node), "/healthz") for node in REPLICAS if node != faulty]
    while (cost := time.monotonic() - began) < PATIENCE:
        # A read that hangs is given up soon, so that the end of the outage is seen soon.
        with suppress(Unanswered):
            lab.plane.admin.text(lease_path("kube-system", "kube-scheduler"), timeout=0.25 + delays)
            cost = time.monotonic() - began
            break
        for client, path in probes:
            sent = time.monotonic()
            client.text(path)
            delays += max(0.0, time.monotonic() - sent - USUAL_DELAY)
        time.sleep(0.05)
    assert cost < PATIENCE, f"Leases have not come back after {what}"
    print(f"        {what} has cost {cost:.1f} s; the machine has delayed the probes by {delays:.1f} s")
    lab.wait_for_renewals()
    return cost - delays


def leaders_stay_when_the_raft_leader_is_killed(lab: Lab) -> None:
    with nobody_disturbed(lab):
        node = replica_in_use(lab)
        lab.tenure.make_raft_leader(node)
        lab.tenure.kill(node)
        outage(lab, "kill -9 of the raft leader", node)
        lab.tenure.start(node)


def leaders_stay_when_a_replica_hangs_behind_the_balancer(lab: Lab) -> None:
    with nobody_disturbed(lab):
        node = replica_in_use(lab)
        with lab.tenure.paused(node):
            outage(lab, "a replica that hangs", node)


def _assert_only_the_failover_port_is_closed(lab: Lab, node: int) -> None:
    with socket.socket() as connection:
        assert connection.connect_ex((REPLICAS[node], 7404)) == errno.ECONNREFUSED
    cut_off = lab.tenure.client(node)
    assert cut_off.send("GET", "/healthz").status == 200
    assert "kube-scheduler" in cut_off.text(lease_path("kube-system") + "?resourceVersion=0")


def _connect(lab: Lab, server: str) -> None:
    lab.connect(server)
    run("tenure", "kubernetes", "check", "--wait", "2m")


def leaders_stay_when_a_replica_is_cut_off_without_a_balancer(lab: Lab) -> None:
    _connect(lab, ALL_REPLICAS)
    for role in ("follower", "raft leader"):
        with nobody_disturbed(lab):
            node = replica_in_use(lab)
            lab.tenure.make_raft_leader(node % 3 + 1 if role == "follower" else node)
            with lab.tenure.cut_off(node):
                assert outage(lab, f"the cut of a {role}", node) <= MAX_COST
                assert replica_in_use(lab) != node
                _assert_only_the_failover_port_is_closed(lab, node)
    _connect(lab, BALANCER)
