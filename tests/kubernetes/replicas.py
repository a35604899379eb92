"""Three replicas of Tenure, as the guide for the installation leaves them."""

import json
import subprocess
import tomllib
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import Any

from calls import Client
from cluster import FAILOVERS, PORTS, Cluster
from machine import ALL_REPLICAS, HOME, PREFERRED, REPLICA_ADDRESS, REPLICAS, Process, attempt, dropped, run
from waiting import until

FILES = HOME / "tenure-ca"
# A replica runs in the group of this number plus its node id.
GROUPS = 61000


def _dotted(table: dict[str, Any], prefix: str = "") -> Iterator[tuple[str, object]]:
    """Yields the values of nested tables with dotted keys."""
    for key, value in table.items():
        yield from _dotted(value, f"{prefix}{key}.") if isinstance(value, dict) else [(prefix + key, value)]


class Replicas(Cluster):
    """The replicas end with the namespaces of the test."""

    def __init__(self) -> None:
        super().__init__(FAILOVERS, host=ALL_REPLICAS, program=Path("tenured"))
        run("tenured", "cert", "init")
        run("tenured", "cert", "member", "--cluster", "prod", "--name", "tenure-{id}", "1", "2", "3")
        run("tenured", "cert", "user", "--cluster", "prod", "admin")
        files = ["--ca", FILES / "ca.pem", "--cert", FILES / "user-admin.pem", "--key", FILES / "user-admin.key"]
        endpoints = ",".join(f"tenure-{node}:7400" for node in REPLICAS)
        run("tenure", "context", "add", "prod", "--endpoints", endpoints, *map(str, files))
        self.configure("")
        self.__enter__()

    def configure(self, more: str) -> None:
        """Sets the TOML that replicas have from their next start on, beyond that of the installation."""
        self.settings = {
            "data_dir": HOME / "data-{node}",
            "security.cluster": "prod",
            "security.cert": FILES / "member-{node}.pem",
            "security.key": FILES / "member-{node}.key",
            "security.ca": FILES / "ca.pem",
            "security.http.mode": "require",
            "security.audit.file": Process.logs / "audit-{node}.json",
        }
        # The replicas share a machine, so each listens at its own address.
        self.settings |= _dotted(tomllib.loads(more.replace("0.0.0.0", REPLICA_ADDRESS)))

    def address(self, node: int, port: str) -> str:
        return f"{REPLICAS[node]}:{7400 + PORTS.index(port)}"

    def spawn(self, node: int, command: list[str], **options: Any) -> subprocess.Popen[bytes]:
        return super().spawn(node, [*PREFERRED, *command], group=GROUPS + node, **options)

    def log_file(self, node: int) -> Path:
        return Process.logs / f"tenure-{node}.log"

    def page(self, node: int, path: str) -> str:
        return self.client(node, 7402 if path == "/metrics" else 7403).text(path)

    def restart(self) -> None:
        for node in self.nodes:
            self.kill(node)
        for node in self.nodes:
            self.start(node)
        self.wait_until_ready()

    @contextmanager
    def paused(self, node: int) -> Iterator[None]:
        self.suspend(node)
        try:
            yield
        finally:
            self.resume()

    def client(self, node: int, port: int = 7403) -> Client:
        return Client(f"tenure-{node}", port, FILES / "ca.pem", FILES / "user-admin.pem", FILES / "user-admin.key")

    def ask(self, *words: str) -> Any:
        """Returns the document that a command of `tenure` prints."""
        return json.loads(run("tenure", "--timeout", "60s", "-o", "json", *words))

    def status(self, namespace: str, name: str) -> Any:
        return self.ask("-n", namespace, "get", name)["status"]

    def holds(self, namespace: str, name: str) -> Any:
        """Returns the history of a lease, with the newest hold first."""
        return self.ask("-n", namespace, "history", name)["holds"]

    def raft_leader(self) -> int:
        def leaders() -> list[int]:
            return [member["nodeId"] for member in self.ask("cluster", "status")["members"] if member["isRaftLeader"]]

        return until(leaders, "there is a raft leader")[0]

    def make_raft_leader(self, node: int) -> None:
        def leads() -> bool:
            attempt("tenure", "cluster", "transfer-leader", str(node))
            return self.raft_leader() == node

        until(leads, f"replica {node} is the raft leader")

    def cut_off(self, node: int) -> AbstractContextManager[None]:
        """Parts a replica from the two others. Clients still reach all three."""
        address = REPLICAS[node]
        to_it, from_it = f"ip daddr {address} tcp dport 7401", f"ip saddr {address} tcp sport 7401"
        return dropped(to_it, from_it, f"meta skgid {GROUPS + node} tcp dport 7401")

    def audit(self, **fields: object) -> list[dict[str, Any]]:
        """Returns the records of all replicas that have these fields."""
        files = (Process.logs / f"audit-{node}.json" for node in self.nodes)
        whole_lines = (line for file in files for line in file.read_text().split("\n")[:-1])
        return [record for record in map(json.loads, whole_lines) if fields.items() <= record.items()]
