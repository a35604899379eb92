"""Nodes of Patroni on hosts of their own, and etcd as the other store."""

import itertools
import json
import signal
import urllib.request
from pathlib import Path
from typing import Any

from hosts import Host, three_hosts
from lab import AS_POSTGRES, FILES, attempt, family, run, send, start
from waiting import until

FAST = {"ttl": 20, "loop_wait": 2, "retry_timeout": 5}


def document(url: str, body: bytes | None = None) -> dict[str, Any]:
    """Returns the JSON at a URL, which is empty after a failure."""
    try:
        with urllib.request.urlopen(url, body, timeout=3) as response:
            return json.load(response)
    except OSError:
        return {}


class Etcd:
    """Three members with default settings."""

    def __init__(self, program: str) -> None:
        three_hosts()
        self._program, self.processes = program, {}
        self.section = {"etcd3": {"hosts": [f"10.0.0.1:{node}2379" for node in (1, 2, 3)]}}
        for node in (1, 2, 3):
            self.start(node)
        self.raft_leader()

    def start(self, node: int) -> None:
        client, peer = f"http://10.0.0.1:{node}2379", f"http://10.0.0.1:{node}2380"
        members = ",".join(f"e{it}=http://10.0.0.1:{it}2380" for it in (1, 2, 3))
        flags = f"""--name e{node} --initial-cluster {members} --listen-client-urls {client} --listen-peer-urls {peer}
            --advertise-client-urls {client} --initial-advertise-peer-urls {peer}"""
        self.processes[node] = start(f"etcd{node}", self._program, *flags.split())

    def kill(self, node: int) -> None:
        with self.processes.pop(node) as process:
            process.kill()

    def raft_leader(self) -> int:
        def leads(node: int) -> bool:
            status = document(f"http://10.0.0.1:{node}2379/v3/maintenance/status", b"{}")
            return bool(status) and status.get("leader") == status["header"]["member_id"]

        return until(lambda: next(filter(leads, self.processes), None), "etcd has a raft leader")


class Loopback:
    """The place of a node that needs no network of its own."""

    enter = ()
    _numbers = itertools.count(1)

    def __init__(self) -> None:
        number = next(self._numbers)
        self.name, self.ip = f"node{number}", f"127.0.1.{number}"


class Node:
    """A node in synchronous mode. `dsn` names its Unix socket, which the test reaches in a partition, too.

    `settings` are the first dynamic configuration, and `sdk` is a folder with another package `tenure`.
    """

    def __init__(
        self,
        host: Host | Loopback,
        store: dict[str, Any],
        settings: dict[str, Any],
        scope: str = "shop",
        sdk: Path | None = None,
    ) -> None:
        self.host, self._settings, self.scope, self.file = host, settings, scope, FILES / f"{host.name}.yml"
        self._environment = ("env", f"PYTHONPATH={sdk}") if sdk else ()
        self._sockets = f"/run/postgresql/{host.name}"
        self.dsn = f"host={self._sockets} user=postgres connect_timeout=5"
        run("install", "-d", "-o", "postgres", self._sockets)
        self.configure(store)
        self.start()

    def configure(self, store: dict[str, Any]) -> None:
        name, ip = self.host.name, self.host.ip
        listen = ip if isinstance(self.host, Loopback) else "0.0.0.0"
        postgresql = {
            "listen": f"{listen}:5432",
            "connect_address": f"{ip}:5432",
            "data_dir": f"{FILES}/{name}",
            "parameters": {"unix_socket_directories": self._sockets, "shared_buffers": "16MB"},
            "basebackup": {"checkpoint": "fast"},
            "use_pg_rewind": True,
            "remove_data_directory_on_rewind_failure": True,
            "pg_hba": ["local all all trust", "host all all all trust", "host replication all all trust"],
            "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "replicator"}},
        }
        config = {"scope": self.scope, "name": name, "postgresql": postgresql, **store}
        config["restapi"] = {"listen": f"{listen}:8008", "connect_address": f"{ip}:8008"}
        config["bootstrap"] = {"dcs": {"synchronous_mode": True, **self._settings}}
        self.file.write_text(json.dumps(config))
        # Importing Patroni's classes narrows the umask of a test.
        self.file.chmod(0o644)

    def start(self) -> None:
        patroni = (*self._environment, "python", "-m", "patroni", self.file)
        self.process = start(self.host.name, *self.host.enter, *AS_POSTGRES, *patroni)

    def kill(self) -> None:
        self.host.signal(signal.SIGKILL)
        self.process.wait()

    def stop(self) -> None:
        """Ends Patroni and PostgreSQL at once, wherever they run."""
        if self.process.poll() is None:
            send(family(self.process), signal.SIGKILL)
            self.process.wait()
        attempt(*AS_POSTGRES, "pg_ctl", "stop", "-m", "immediate", "-D", FILES / self.host.name, cwd=FILES)

    def is_writable(self) -> bool:
        return attempt("psql", self.dsn, "-Atc", "SELECT pg_is_in_recovery()").stdout == "f\n"

    def get(self, path: str) -> dict[str, Any]:
        return document(f"http://{self.host.ip}:8008/{path}")

    def patronictl(self, words: str) -> str:
        return run("patronictl", "-c", self.file, *words.split())


def settled(nodes: list[Node]) -> Node:
    """Returns the primary, once all standbys stream from it and one of them is synchronous."""

    def primary() -> Node | None:
        for node in nodes:
            states = [it["state"] for it in node.get("primary").get("replication", [])]
            if states == ["streaming"] * (len(nodes) - 1) and any(other.get("synchronous") for other in nodes):
                return node
        return None

    return until(primary, "the nodes have settled", 300, 1)
