"""The machine on which everything runs: its files, its addresses and its processes, all in the test's namespaces."""

import os
import shutil
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

HOME = Path("/run/lab")
ADDRESS = "192.0.2.10"
REPLICA_ADDRESS = "192.0.2.1{node}"
REPLICAS = {node: REPLICA_ADDRESS.format(node=node) for node in (1, 2, 3)}
# This name has the addresses of all replicas.
ALL_REPLICAS = "tenure.test"
# Replicas and balancers have machines of their own in a real cluster, so starting programs must not starve them here.
PREFERRED = ("nice", "-n", "-15")
PROGRAMS = (
    "tenure tenured etcd etcdctl kubeadm kubectl kubelet kube-apiserver kube-scheduler kube-controller-manager haproxy"
)


def attempt(*command: str | Path, stdin: str = "") -> subprocess.CompletedProcess[str]:
    """Runs a command that may fail."""
    return subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=180, check=False)


def run(*command: str | Path, stdin: str = "") -> str:
    """Returns the output of a command that must succeed."""
    done = attempt(*command, stdin=stdin)
    assert done.returncode == 0, f"{command} has exited with {done.returncode}:\n{done.stdout}{done.stderr}"
    return done.stdout


def enter() -> None:
    """Furnishes the namespaces. What is written to /etc and /run from now on stays in memory, and ends with them."""
    if os.getpid() != 1 or run("ip", "-oneline", "address"):
        sys.exit("this changes mounts and addresses, so start it with test.sh, which gives it namespaces of its own")
    found = {name: shutil.which(name) for name in PROGRAMS.split()}
    if missing := [name for name, path in found.items() if not path]:
        sys.exit(f"these programs are not on the PATH: {' '.join(missing)}; `.ci/run kubernetes` installs them")
    run("mount", "-t", "tmpfs", "-o", "mode=755", "lab", "/run")
    for folder in ("bin", "etc/changes", "etc/work"):
        (HOME / folder).mkdir(parents=True)
    # A kubelet runs as nobody, who may not be allowed into the folders of the programs.
    for name, path in found.items():
        (HOME / "bin" / name).touch()
        run("mount", "--bind", "-o", "ro", str(path), HOME / "bin" / name)
    layers = f"lowerdir=/etc,upperdir={HOME}/etc/changes,workdir={HOME}/etc/work"
    run("mount", "-t", "overlay", "-o", layers, "lab", "/etc")
    for folder in ("/etc/kubernetes", "/etc/tenure", "/etc/haproxy"):
        Path(folder).mkdir(exist_ok=True)
        run("mount", "-t", "tmpfs", "-o", "mode=755", "lab", folder)

    path = f"{HOME}/bin:{os.environ['PATH']}"
    os.environ.clear()
    os.environ.update(PATH=path, HOME=str(HOME), KUBECONFIG="/etc/kubernetes/admin.conf")
    os.chdir(HOME)
    _make_network()


def _make_network() -> None:
    socket.sethostname("control")
    hosts = "".join(f"{address} tenure-{node} {ALL_REPLICAS}\n" for node, address in REPLICAS.items())
    for name, text in {"hosts": f"127.0.0.1 localhost\n{hosts}", "nsswitch.conf": "hosts: files\n"}.items():
        Path("/etc", name).unlink(missing_ok=True)
        Path("/etc", name).write_text(text)
    # kubeadm takes the address of the interface that has the default route. This one leads nowhere.
    commands = ["link set lo up", "link add lan type bridge", "link set lan up", f"address add {ADDRESS}/24 dev lan"]
    commands += [f"address add {address}/32 dev lo" for address in REPLICAS.values()]
    run("ip", "-batch", "-", stdin="\n".join([*commands, "route add default via 192.0.2.1\n"]))


@contextmanager
def dropped(*matches: str) -> Iterator[None]:
    """Drops the packets that one of these expressions of nftables matches."""
    rules = "".join(f"{match} drop\n" for match in matches)
    run("nft", "-f", "-", stdin=f"table ip cut {{\nchain out {{\ntype filter hook output priority 0\n{rules}}}\n}}\n")
    try:
        yield
    finally:
        run("nft", "delete table ip cut")


class Process:
    """A program in the background. Each run has a log of its own."""

    logs = Path()

    def __init__(self, name: str, *command: str | Path, group: int | None = None) -> None:
        """`group` marks the packets of the process, for `dropped`."""
        self.name, self.command = name, command
        self._log = self.logs / f"{name}.{len(list(self.logs.glob(f'{name}.*.log'))) + 1}.log"
        with self._log.open("wb") as log:
            self._child = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, group=group)
        self.pid = self._child.pid

    def log(self) -> str:
        return self._log.read_text(errors="replace")

    def is_running(self) -> bool:
        return self._child.poll() is None

    def assert_running(self) -> None:
        assert self.is_running(), f"{self.name} has exited with {self._child.returncode}:\n{self.log()[-3000:]}"

    def send(self, number: signal.Signals) -> None:
        self._child.send_signal(number)

    def wait(self) -> None:
        self._child.wait(60)

    def end(self, number: signal.Signals = signal.SIGKILL) -> None:
        self.send(number)
        self.wait()

    @contextmanager
    def paused(self) -> Iterator[None]:
        self.send(signal.SIGSTOP)
        try:
            yield
        finally:
            self.send(signal.SIGCONT)
