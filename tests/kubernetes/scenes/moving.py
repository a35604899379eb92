"""Moves a cluster that is running, in both directions, by the commands of the guide."""

from control_plane import ELECTED
from lab import NODE_LEASES, NODES, Lab
from waiting import until


def _step(lab: Lab, heading: str) -> None:
    lab.guide.follow(heading)
    lab.plane.follow_manifests()


def _wait_until_all_work(lab: Lab) -> None:
    for program in ELECTED:
        lab.plane.leader(program)
    lab.wait_for_renewals()


def running_cluster_moves_to_etcd_and_to_tenure(lab: Lab) -> None:
    since = lab.ready_since()
    for _ in range(4):
        _step(lab, "Migrate back to etcd")
    _wait_until_all_work(lab)
    keys = {f"/registry/leases/{NODE_LEASES}/{node}" for node in NODES}
    assert keys | {f"/registry/leases/kube-system/{name}" for name in ELECTED} <= lab.plane.leases_in_etcd().keys()
    findings = lab.check()
    assert "from etcd" in findings["APIService"]["text"] and findings["flag"]["result"] == "failed", findings

    for _ in range(2):
        _step(lab, "Migrate a running cluster")

    def failed() -> list[str]:
        return [name for name, finding in lab.check().items() if finding["result"] != "ok"]

    until(lambda: failed() == ["flag"], "only the flag is missing")
    _step(lab, "Migrate a running cluster")
    left_behind = lab.plane.leases_in_etcd()
    _step(lab, "Migrate a running cluster")
    _wait_until_all_work(lab)
    assert all(lab.tenure.status(NODE_LEASES, node)["state"] == "HELD" for node in NODES)
    assert lab.plane.leases_in_etcd() == left_behind
    assert lab.ready_since() == since
