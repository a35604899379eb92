"""The leases of kubelets."""

from calls import lease_path
from control_plane import client_of
from lab import NODE_LEASES, Lab
from machine import run
from nodes import kubeconfig_of
from waiting import until


def node_cannot_write_the_lease_of_another(lab: Lab) -> None:
    node, token = client_of(kubeconfig_of("node-1")), lab.token(NODE_LEASES, "node-2")
    assert node.send("PUT", lease_path(NODE_LEASES, "node-2"), lab.lease(NODE_LEASES, "node-2")).status == 403
    assert node.send("DELETE", lease_path(NODE_LEASES, "node-2")).status == 403
    # The node authorizer lets every creation pass, because it sees no name. So only Tenure can refuse these.
    for name in ("node-2", "node-9"):
        lease = {"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": name}}
        lease["spec"] = {"holderIdentity": name, "leaseDurationSeconds": 40}
        answer = node.send("POST", lease_path(NODE_LEASES), lease)
        assert answer.status == 403 and "user:kubernetes:system:node:node-1" in answer.text, answer
    refusal = {"principal": "user:kubernetes:system:node:node-1", "name": "node-9", "allowed": False}
    until(lambda: lab.tenure.audit(**refusal), "the audit has the refusal")
    assert lab.token(NODE_LEASES, "node-2") == token


def _wait_for_a_new_hold(lab: Lab, node: str, token: int, reason: str) -> None:
    def is_held() -> bool:
        status = lab.tenure.status(NODE_LEASES, node)
        return bool(status["state"] == "HELD" and status["holder"] == node and status["token"] > token)

    until(is_held, f"{node} holds its lease with a larger token")
    holds = lab.tenure.holds(NODE_LEASES, node)
    assert [hold["endReason"] for hold in holds if hold["token"] == token] == [reason], holds


def revoked_lease_of_a_kubelet_is_held_again(lab: Lab) -> None:
    token = lab.token(NODE_LEASES, "node-2")
    run("tenure", "-n", NODE_LEASES, "revoke", "node-2")
    _wait_for_a_new_hold(lab, "node-2", token, "REVOKED")


def paused_kubelet_makes_its_node_unknown_and_recovers(lab: Lab) -> None:
    token, other_since = lab.token(NODE_LEASES, "node-1"), lab.ready_since()[1]
    with lab.kubelets["node-1"].paused():
        lab.wait_for_node("node-1", "Unknown")
        assert lab.tenure.status(NODE_LEASES, "node-1")["state"] == "EXPIRED"
    _wait_for_a_new_hold(lab, "node-1", token, "EXPIRED")
    lab.wait_for_node("node-1", "True")
    assert lab.ready_since()[1] == other_since
