"""Real kubelets, which cannot change the machine.

Each runs as nobody in a user namespace, so it may not write to control groups or to the settings of the kernel. Its
/var/lib and /var/log are empty and its own, and the test's /run has no socket of the machine.
"""

import json
import os
import sys
from pathlib import Path

from machine import ADDRESS, HOME, Process, run
from waiting import until

NOBODY = 65534
SOCKET = HOME / "runtime.sock"
CONFINED = (
    *("setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups", "--no-new-privs"),
    *("unshare", "--user", "--map-root-user", "--mount", "--cgroup"),
    *("sh", "-ec", 'mount -t tmpfs lab /var/lib; mount -t tmpfs lab /var/log; exec "$@"', "sh"),
)
# These settings turn off what needs privileges or room on the machine.
UNPRIVILEGED_KUBELET = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    "featureGates": {"KubeletInUserNamespace": True},
    "cgroupsPerQOS": False,
    "enforceNodeAllocatable": [],
    "localStorageCapacityIsolation": False,
    "failSwapOn": False,
    "resolvConf": "",
    "evictionHard": {"memory.available": "1Mi"},
}


def start_runtime() -> Process:
    process = Process("runtime", sys.executable, Path(__file__).with_name("runtime.py"), SOCKET)
    until(SOCKET.exists, "the container runtime listens")
    os.chown(SOCKET, NOBODY, NOBODY)
    return process


def kubeconfig_of(node: str) -> Path:
    return HOME / node / "kubelet.conf"


def write_kubeconfig(node: str) -> None:
    user = ("--client-name", f"system:node:{node}", "--org", "system:nodes")
    kubeconfig_of(node).write_text(run("kubeadm", "kubeconfig", "user", "--config", "kubeadm.yaml", *user))


def start_kubelet(node: str) -> Process:
    folder = HOME / node
    folder.mkdir()
    write_kubeconfig(node)
    config = {
        **UNPRIVILEGED_KUBELET,
        # A kubelet renews four times in this time. The default is 40.
        "nodeLeaseDurationSeconds": 12,
        "nodeStatusUpdateFrequency": "4s",
        # It writes its status this seldom, so only its lease keeps the node Ready.
        "nodeStatusReportFrequency": "1h",
        "containerRuntimeEndpoint": f"unix://{SOCKET}",
        "volumePluginDir": f"{folder}/volume-plugins",
        # The rest turns off what needs ports or firewall rules.
        "enableServer": False,
        "healthzPort": 0,
        "makeIPTablesUtilChains": False,
    }
    (folder / "config.json").write_text(json.dumps(config))
    run("chown", "-R", f"{NOBODY}:{NOBODY}", folder)
    return Process(
        node,
        *(*CONFINED, "kubelet", f"--config={folder}/config.json", f"--kubeconfig={kubeconfig_of(node)}"),
        *(f"--root-dir={folder}/root", f"--cert-dir={folder}/pki", f"--hostname-override={node}"),
        f"--node-ip={ADDRESS}",
    )
