"""The control plane, with the certificates, kubeconfigs and command lines that kubeadm makes.

No kubelet can run static pods here, because there are no containers. `follow_manifests` does that job.
"""

import base64
import re
import signal
from pathlib import Path

from calls import Client
from machine import ADDRESS, HOME, Process, run
from waiting import until

FILES = Path("/etc/kubernetes")
PKI = FILES / "pki"
ELECTED = ("kube-scheduler", "kube-controller-manager")
# Two of each run on one machine, so they have no ports. The times of their elections are the defaults.
MORE_FLAGS = {
    "kube-scheduler": ["--secure-port=0"],
    "kube-controller-manager": [
        "--secure-port=0",
        f"--flex-volume-plugin-dir={HOME}/volume-plugins",
        "--node-monitor-period=1s",
        "--node-monitor-grace-period=20s",
    ],
}


def client_of(kubeconfig: Path) -> Client:
    """Returns a client of the kube-apiserver with the certificate of a kubeconfig."""
    parts = re.findall(r"client-(?:certificate|key)-data: (\S+)", kubeconfig.read_text())
    both = kubeconfig.with_suffix(".pem")
    both.write_bytes(b"".join(map(base64.b64decode, parts)))
    return Client(ADDRESS, 6443, PKI / "ca.crt", both)


def has_led(process: Process) -> bool:
    return "successfully acquired lease" in process.log().lower()


def command_of(program: str) -> tuple[str, ...]:
    """Returns the command line in the manifest of a static pod, or nothing if there is no manifest."""
    manifest = FILES / "manifests" / f"{program}.yaml"
    found = manifest.exists() and re.search(r"- command:\n((?:    - .*\n)+)", manifest.read_text())
    return tuple(line.removeprefix("    - ") for line in found[1].splitlines()) if found else ()


class ControlPlane:
    def __init__(self) -> None:
        """Does what `kubeadm init` does after the certificates, as far as the kube-apiserver."""
        for phase in ("kubeconfig", "control-plane"):
            run("kubeadm", "init", "phase", phase, "all", "--config", "kubeadm.yaml")
        url = "https://127.0.0.1:2379"
        self.etcd = Process(
            "etcd",
            *("etcd", "--data-dir=etcd", f"--listen-client-urls={url}", f"--advertise-client-urls={url}"),
            *(f"--cert-file={PKI}/etcd/server.crt", f"--key-file={PKI}/etcd/server.key"),
        )
        self.admin = client_of(FILES / "super-admin.conf")
        self.candidates: dict[str, list[Process]] = {program: [] for program in ELECTED}
        self._start_apiserver()
        # This phase also gives the administrator its rights.
        run("kubeadm", "init", "phase", "upload-config", "kubeadm", "--config", "kubeadm.yaml")

    def _start_apiserver(self) -> None:
        def is_ready() -> str:
            self.apiserver.assert_running()
            return self.admin.text("/readyz")

        self.apiserver = Process("kube-apiserver", *command_of("kube-apiserver"))
        until(is_ready, "the kube-apiserver is ready")

    def follow_manifests(self) -> None:
        """Starts, restarts and stops the programs as their manifests say."""
        if command_of("kube-apiserver") != self.apiserver.command:
            self.apiserver.end()
            self._start_apiserver()
        for program, processes in self.candidates.items():
            command = command_of(program)
            while processes and not command:
                processes.pop().end(signal.SIGTERM)
            while command and len(processes) < 2:
                processes.append(Process(program, *command, *MORE_FLAGS[program]))

    def leader(self, program: str) -> Process:
        """Returns the one process that leads, by its own word. No candidate may have exited."""

        def leaders() -> list[Process]:
            for process in self.candidates[program]:
                process.assert_running()
            return [process for process in self.candidates[program] if has_led(process)]

        found = until(leaders, f"a {program} leads")
        assert len(found) == 1, f"two of {program} lead"
        return found[0]

    def leases_in_etcd(self) -> dict[str, str]:
        """Returns the keys of all Leases in etcd, each with the revision of its last change."""
        etcdctl = ("etcdctl", "--endpoints=https://127.0.0.1:2379", f"--cacert={PKI}/etcd/ca.crt", "-w", "fields")
        assert "/registry/namespaces/default" in run(*etcdctl, "get", "--keys-only", "/registry/namespaces/default")
        fields = run(*etcdctl, "get", "--keys-only", "--prefix", "/registry/leases/")
        return dict(re.findall(r'"Key" : "(.*)"\n.*\n"ModRevision" : (\d+)', fields))
