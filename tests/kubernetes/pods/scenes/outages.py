"""Nodes and replicas that become unavailable."""

import time

from pods.commands import within
from pods.network import silenced
from pods.release import Release
from pods.scenes import scene
from pods.workload import Disturbed, Workload

# This is longer than a lease. Kubernetes keeps a silent node's pod in the Service for all of this time.
OUTAGE_SECONDS = 25


def install(release: Release) -> None:
    release.create_certificates(admin="operator")
    release.install("--set=security.existingSecret=tenure-members,security.adminSecret=tenure-admin")
    release.wait_for_rollout()


@scene()
def lost_node() -> None:
    """No lease is lost when the Raft leader's node goes silent and returns."""
    with Release("lost-node") as release:
        install(release)
        with Workload(release) as workload:
            leader = release.raft_leader()
            with silenced(release.node_of(leader)):
                time.sleep(OUTAGE_SECONDS)
                assert release.raft_leader() != leader, "the silent replica is still the Raft leader"
            within(120, lambda: release.tenure("list", replicas=[leader]), "the replica serves again")
            release.wait_for_rollout()
            workload.assert_undisturbed()


@scene()
def workload_notices_outage() -> None:
    """The control for other scenes: the workload's check fails after a full outage, though the cluster is back."""
    with Release("outage") as release:
        install(release)
        with Workload(release, count=1) as workload:
            workload.assert_undisturbed()
            release.kubectl("scale", "statefulset/tenure", "--replicas=0")
            within(180, lambda: not release.get("statefulset/tenure")["status"]["replicas"], "all replicas stop")
            time.sleep(OUTAGE_SECONDS)
            # Nobody can be elected yet, so these reports show that each kind of leader notices its own loss.
            reports = workload.disturbances()
            for name in workload.leases:
                assert any(f" {name} leader " in line for line in reports), f"{name} reported no loss: {reports}"
            release.kubectl("scale", "statefulset/tenure", "--replicas=3")
            release.wait_for_rollout()
            try:
                workload.assert_undisturbed()
            except Disturbed:
                return
            raise AssertionError("the workload's check passed after an outage that was longer than its leases")
