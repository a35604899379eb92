"""Configures and starts a node, which has its own containerd, kubelet and kube-proxy."""

import json

from control_plane import PKI
from machine import ADDRESS, HOME, Process
from nodes import UNPRIVILEGED_KUBELET, write_kubeconfig
from waiting import until

from pods import network
from pods.images import PAUSE
from pods.layout import CLIENT_NODE, PACKAGE

UNSHARE = ("unshare", "--net", "--mount", "--pid", "--uts", "--ipc", "--fork", "--mount-proc", "--kill-child")
CONTAINERD = """\
version = 2
root = "{folder}/containerd"
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
[grpc]
address = "{folder}/containerd.sock"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{pause}"
restrict_oom_score_adj = true
disable_apparmor = true
[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "/usr/lib/cni"
conf_dir = "{folder}/cni"
"""


def start_node(node: str) -> None:
    _configure(node)
    process = Process(node, *UNSHARE, "bash", PACKAGE / "node.sh", node, network.address_of(node), network.PODS)

    def has_created(name: str) -> bool:
        process.assert_running()
        return (HOME / node / name).exists()

    until(lambda: has_created("started"), f"{node} has its namespaces")
    network.connect(node, process.pid)
    (HOME / node / "connected").touch()
    until(lambda: has_created("containerd.sock"), f"containerd listens on {node}")


def _configure(node: str) -> None:
    folder = HOME / node
    (folder / "cni").mkdir(parents=True)
    write_kubeconfig(node)
    addresses = {"type": "host-local", "subnet": network.pods_of(node), "routes": [{"dst": "0.0.0.0/0"}]}
    cni = {"cniVersion": "0.4.0", "name": "pods", "plugins": [{"type": "ptp", "ipam": addresses}]}
    kubelet = {
        **UNPRIVILEGED_KUBELET,
        "containerRuntimeEndpoint": f"unix://{folder}/containerd.sock",
        "volumePluginDir": f"{folder}/volume-plugins",
        "authentication": {"x509": {"clientCAFile": f"{PKI}/ca.crt"}},
        "authorization": {"mode": "AlwaysAllow"},
        "clusterDNS": [ADDRESS],
        "clusterDomain": "cluster.local",
        # An image that was removed could not be pulled again.
        "imageGCHighThresholdPercent": 100,
        "registerWithTaints": [{"key": "clients", "effect": "NoSchedule"}] if node == CLIENT_NODE else [],
    }
    (folder / "cni/pods.conflist").write_text(json.dumps(cni))
    (folder / "kubelet.json").write_text(json.dumps(kubelet))
    (folder / "containerd.toml").write_text(CONTAINERD.format(folder=folder, pause=PAUSE))
