"""Starts Kubernetes in the sandbox. Its programs keep running after this module exits."""

import os
import socket
import sys
import time
from pathlib import Path

from control_plane import ControlPlane, command_of
from machine import ADDRESS, HOME, Process, run

from pods import images, network
from pods.commands import command, create, within
from pods.layout import LOGS, NODES, PACKAGE
from pods.node import start_node

# No volume is used twice.
VOLUMES_PER_NODE = 40
KUBEADM = """\
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {{advertiseAddress: {address}}}
nodeRegistration: {{criSocket: "unix://{home}/node-1/containerd.sock"}}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: {version}
networking: {{serviceSubnet: {services}}}
apiServer:
  extraArgs: [{{name: admission-control-config-file, value: {home}/admission.yaml}}]
"""
# As the default, `restricted` also applies to namespaces that the manual's commands create.
ADMISSION = """\
apiVersion: apiserver.config.k8s.io/v1
kind: AdmissionConfiguration
plugins:
  - name: PodSecurity
    configuration:
      apiVersion: pod-security.admission.config.k8s.io/v1
      kind: PodSecurityConfiguration
      defaults: {enforce: restricted}
"""
# CoreDNS gets the CPU share of a node, so that it answers in time on a busy machine.
WITH_NODE_SHARE = """
mount -t cgroup -o "$(cut -d: -f2 /proc/self/cgroup | grep -w cpu)" lab /sys/fs/cgroup
mkdir /sys/fs/cgroup/dns
echo 16384 >/sys/fs/cgroup/dns/cpu.shares
echo $$ >/sys/fs/cgroup/dns/cgroup.procs
exec "$@"
"""


def start_control_plane() -> None:
    version = run("kubeadm", "version", "-o", "short").strip()
    config = KUBEADM.format(address=ADDRESS, home=HOME, version=version, services=network.SERVICES)
    Path("kubeadm.yaml").write_text(config)
    Path("admission.yaml").write_text(ADMISSION)
    run("kubeadm", "init", "phase", "certs", "all", "--config", "kubeadm.yaml")
    os.environ["ETCD_UNSAFE_NO_FSYNC"] = "true"
    ControlPlane()
    # The time after which a silent node counts as lost keeps its default, as in a user's cluster.
    flags = {"kube-scheduler": [], "kube-controller-manager": [f"--flex-volume-plugin-dir={HOME}/volume-plugins"]}
    for program, more in flags.items():
        Process(program, *command_of(program), "--secure-port=0", "--leader-elect=false", *more)
    coredns = ("coredns", "-conf", PACKAGE / "Corefile")
    Process("coredns", "unshare", "--mount", "sh", "-ec", WITH_NODE_SHARE, "sh", *coredns)


def create_volumes() -> None:
    def volume(node: str, number: int) -> object:
        folder = HOME / "volumes" / f"{node}-{number}"
        folder.mkdir(parents=True)
        on_node = {"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}
        spec = {
            "storageClassName": "local",
            "capacity": {"storage": "20Gi"},
            "accessModes": ["ReadWriteOnce"],
            "local": {"path": str(folder)},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [on_node]}]}},
        }
        return {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": folder.name}, "spec": spec}

    storage_class = {
        "apiVersion": "storage.k8s.io/v1",
        "kind": "StorageClass",
        "metadata": {"name": "local", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
        "provisioner": "kubernetes.io/no-provisioner",
        "volumeBindingMode": "WaitForFirstConsumer",
    }
    create(storage_class, *(volume(node, number) for node in NODES for number in range(VOLUMES_PER_NODE)))


def wait_for_nodes() -> None:
    wait = ("kubectl", "wait", "--for=condition=Ready", "--timeout=10s", "node", *NODES)
    within(240, lambda: command(*wait), "all nodes are ready")


def main() -> None:
    if os.access("/proc/sys/vm/overcommit_memory", os.W_OK) or run("ip", "-oneline", "address"):
        sys.exit("this changes the network, so start it with chart.sh, which contains it")
    began = time.monotonic()
    os.chdir(HOME)
    Process.logs = LOGS
    socket.sethostname("control")
    network.create()
    start_control_plane()
    for node in NODES:
        start_node(node)
    images.load_pause()
    images.load_current()
    create_volumes()
    wait_for_nodes()
    within(120, lambda: command("getent", "hosts", "kubernetes.default.svc"), "CoreDNS answers")
    print(f"The lab is up after {time.monotonic() - began:.0f} s.")


if __name__ == "__main__":
    main()
