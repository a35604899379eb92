"""Three replicas of Tenure, as the guide for the installation leaves them."""

import json
import tomllib
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any

from calls import Client, until
from machine import HOME, PREFERRED, REPLICAS, Process, attempt, dropped, run

FILES = HOME / "tenure-ca"
# A replica runs in the group of this number plus its node id.
GROUPS = 61000


def _toml(table: dict[str, Any], prefix: str = "") -> str:
    """Writes tables with dotted keys. JSON spells strings, numbers and booleans as TOML does."""
    return "".join(
        _toml(value, f"{prefix}{key}.") if isinstance(value, dict) else f"{prefix}{key} = {json.dumps(value)}\n"
        for key, value in table.items()
    )


class Replicas:
    def __init__(self) -> None:
        run("tenured", "cert", "init")
        run("tenured", "cert", "member", "--cluster", "prod", "--name", "tenure-{id}", "1", "2", "3")
        run("tenured", "cert", "user", "--cluster", "prod", "admin")
        files = ["--ca", FILES / "ca.pem", "--cert", FILES / "user-admin.pem", "--key", FILES / "user-admin.key"]
        endpoints = ",".join(f"tenure-{node}:7400" for node in REPLICAS)
        run("tenure", "context", "add", "prod", "--endpoints", endpoints, *map(str, files))
        self.processes: dict[int, Process] = {}
        # The keys that the configuration has beyond those of the installation, as TOML.
        self.more_config = ""
        self.restart()

    def _config(self, node: int) -> str:
        address = REPLICAS[node]
        ports = {"client": 7400, "peer": 7401, "http": 7402, "kube": 7403}
        installed = {
            "node_id": node,
            "data_dir": f"{HOME}/data-{node}",
            "bootstrap": True,
            "listen": {name: f"{address}:{port}" for name, port in ports.items()},
            "security": {
                "cluster": "prod",
                "cert": f"{FILES}/member-{node}.pem",
                "key": f"{FILES}/member-{node}.key",
                "ca": f"{FILES}/ca.pem",
                "http": {"mode": "require"},
                "audit": {"file": str(self._audit_file(node))},
            },
        }
        # The replicas share a machine, so each listens at its own address.
        more = tomllib.loads(self.more_config.replace("0.0.0.0", address))
        members = "".join(f'[[members]]\nnode_id = {id}\npeer = "{peer}:7401"\n' for id, peer in REPLICAS.items())
        return _toml(installed) + _toml(more) + members

    def start(self, node: int) -> None:
        file = HOME / f"tenured-{node}.toml"
        file.write_text(self._config(node))
        command = (*PREFERRED, "tenured", "serve", "--config", file)
        self.processes[node] = Process(f"tenure-{node}", *command, group=GROUPS + node)

    def restart(self) -> None:
        for process in self.processes.values():
            process.end()
        for node in REPLICAS:
            self.start(node)
        self.wait_until_ready()

    def wait_until_ready(self) -> None:
        def are_ready() -> bool:
            for process in self.processes.values():
                process.assert_running()
            return all(self.client(node).text("/readyz") for node in REPLICAS)

        until("all replicas are ready", are_ready)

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

        return until("there is a raft leader", leaders)[0]

    def make_raft_leader(self, node: int) -> None:
        def leads() -> bool:
            attempt("tenure", "cluster", "transfer-leader", str(node))
            return self.raft_leader() == node

        until(f"replica {node} is the raft leader", leads)

    def cut_off(self, node: int) -> AbstractContextManager[None]:
        """Parts a replica from the two others. Clients still reach all three."""
        address = REPLICAS[node]
        to_it, from_it = f"ip daddr {address} tcp dport 7401", f"ip saddr {address} tcp sport 7401"
        return dropped(to_it, from_it, f"meta skgid {GROUPS + node} tcp dport 7401")

    def _audit_file(self, node: int) -> Path:
        return Process.logs / f"audit-{node}.json"

    def audit(self, **fields: object) -> list[dict[str, Any]]:
        """Returns the records of all replicas that have these fields."""
        whole_lines = (line for node in REPLICAS for line in self._audit_file(node).read_text().split("\n")[:-1])
        return [record for record in map(json.loads, whole_lines) if fields.items() <= record.items()]
