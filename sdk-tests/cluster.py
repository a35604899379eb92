#!/usr/bin/env python3
"""Runs a command beside three real replicas, whose HTTP API it finds in TENURE_URLS.

    sdk-tests/cluster.py [--kill-raft-leader-every SECONDS] -- COMMAND...

Tests in Python import `Cluster` instead. TENURE_BIN_DIR names the folder of `tenured`; the default is target/debug.
"""

from __future__ import annotations

import argparse
import json
import os
import random
import re
import signal
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

from waiting import NotYet, until

BIN_DIR = Path(os.environ.get("TENURE_BIN_DIR") or Path(__file__).resolve().parents[1] / "target/debug")
NODES = (1, 2, 3)
PORTS = ("client", "peer", "http", "kube")


class Kind(NamedTuple):
    """What a test needs of its cluster."""

    nodes: tuple[int, ...]
    timing: dict[str, object]


# Three replicas with the default timing, for tests that take replicas away.
FAILOVERS = Kind(NODES, {})
# Three replicas with a timing under which a busy machine causes no elections.
CALM = Kind(NODES, {"raft.round_trip": "200ms"})
# One replica, for tests that never name another.
ONE = Kind((1,), CALM.timing)


class Cluster:
    """Replicas on a loopback address of their own. Leaving the `with` block kills them.

    `settings` has dotted keys of the configuration. In its values, `{node}` stands for the node id.
    """

    # TOML that is added to the configuration. The tests of releases set it.
    _more_config = ""

    def __init__(
        self,
        kind: Kind = FAILOVERS,
        settings: dict[str, object] | None = None,
        *,
        host: str = "",
        first_port: int = 17410,
        program: Path = BIN_DIR / "tenured",
    ) -> None:
        self.nodes, self.settings = kind.nodes, {**kind.timing, **(settings or {})}
        self.host = host or "127." + ".".join(str(random.SystemRandom().randint(1, 254)) for _ in range(3))
        self.first_port, self._program = first_port, program
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self.urls = [f"http://{self.address(node, 'kube')}" for node in self.nodes]
        self.env = {
            "TENURE_URLS": ",".join(self.urls),
            "TENURE_ENDPOINTS": ",".join(self.address(node, "client") for node in self.nodes),
        }
        self._temporary = tempfile.TemporaryDirectory(prefix="tenure-")
        self.dir = Path(self._temporary.name)

    def __enter__(self) -> Cluster:
        try:
            for node in self.nodes:
                self.start(node)
            self.wait_until_ready()
            # A watch from the revision 0 replays nothing, and a new cluster has it until its first command is applied.
            self._until_each(self._has_revision, "has a revision")
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        for node in list(self.processes):
            self.kill(node)
        self._temporary.cleanup()

    def address(self, node: int, port: str) -> str:
        """Returns the host:port of one of the `PORTS` of a replica."""
        return f"{self.host}:{self.port(node, port)}"

    def port(self, node: int, port: str) -> int:
        """Returns the number of one of the `PORTS` of a replica."""
        return self.first_port + 10 * (node - 1) + PORTS.index(port)

    def start(self, node: int) -> None:
        """Starts a replica, and does not wait for it."""
        settings = {"node_id": node, "data_dir": self.dir / str(node), "bootstrap": True}
        settings |= {f"listen.{port}": self.address(node, port) for port in PORTS}
        # JSON spells strings, numbers and booleans as TOML does.
        lines = [f"{key} = {json.dumps(value, default=str)}" for key, value in (settings | self.settings).items()]
        lines.append(self._more_config)
        lines += [f'[[members]]\nnode_id = {other}\npeer = "{self.address(other, "peer")}"' for other in self.nodes]
        config = self.dir / f"{node}.toml"
        config.write_text("\n".join(lines).replace("{node}", str(node)))
        with self.log_file(node).open("ab") as log:
            command = [str(self._program), "serve", "--config", str(config)]
            self.processes[node] = self.spawn(node, command, stdout=log, stderr=log)

    def spawn(self, node: int, command: list[str], **options: Any) -> subprocess.Popen[bytes]:
        """Starts the process of a replica."""
        return subprocess.Popen(command, **options)

    def log_file(self, node: int) -> Path:
        return self.dir / f"{node}.log"

    def kill(self, node: int) -> None:
        """Ends a replica with SIGKILL."""
        process = self.processes.pop(node)
        process.kill()
        process.wait()

    def suspend(self, *nodes: int) -> None:
        """Stops these replicas, or else all, with SIGSTOP."""
        for node in nodes or self.processes:
            self.processes[node].send_signal(signal.SIGSTOP)

    def resume(self) -> None:
        """Lets all suspended replicas go on."""
        for process in self.processes.values():
            process.send_signal(signal.SIGCONT)

    def page(self, node: int, path: str) -> str:
        """Returns a page of the HTTP port, or raises `NotYet`."""
        return _page(f"http://{self.address(node, 'http')}{path}")

    def wait_until_ready(self) -> None:
        """Waits until every running replica serves clients."""
        self._until_each(lambda node: bool(self.page(node, "/readyz")), "is ready")

    def _has_revision(self, node: int) -> bool:
        return bool(re.search(r"(?m)^tenure_revision [1-9]", self.page(node, "/metrics")))

    def _until_each(self, holds: Callable[[int], bool], what: str) -> None:
        def probe() -> bool:
            for node, process in self.processes.items():
                if process.poll() is not None:
                    raise RuntimeError(f"replica {node} has ended:\n{self.log_file(node).read_text()}")
            return all(map(holds, self.processes))

        until(probe, f"each replica at {self.host} {what}", pause=0.05)

    def raft_leader(self) -> int:
        """Waits until a running replica says that it is the raft leader, and returns its node id."""

        def leads(node: int) -> bool:
            with suppress(NotYet):
                members = json.loads(_page(f"{self.urls[node - 1]}/v1/cluster")).get("members", [])
                return any(member.get("isRaftLeader") and int(member["nodeId"]) == node for member in members)
            return False

        return until(lambda: next(filter(leads, self.processes), None), "there is a raft leader", pause=0.05)

    def replace_raft_leader(self) -> None:
        """Kills the raft leader, and starts it again once the others have elected a new one."""
        node = self.raft_leader()
        self.kill(node)
        self.raft_leader()
        self.start(node)
        self.wait_until_ready()


def _page(url: str) -> str:
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=2) as response:
            return str(response.read().decode())
    except urllib.error.HTTPError as error:
        raise NotYet(f"{url}: {error.code} {error.read().decode()}") from error
    except OSError as error:
        raise NotYet(f"{url}: {error}") from error


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--kill-raft-leader-every", type=float, metavar="SECONDS")
    parser.add_argument("command", nargs="+")
    args = parser.parse_args()
    interval = args.kill_raft_leader_every
    cluster = Cluster(FAILOVERS if interval else CALM)
    with cluster, subprocess.Popen(args.command, env={**os.environ, **cluster.env}) as command:
        began, kills = time.monotonic(), 0
        while command.poll() is None:
            try:
                command.wait(interval and began + (kills + 1) * interval - time.monotonic())
            except subprocess.TimeoutExpired:
                cluster.replace_raft_leader()
                kills += 1
        if interval:
            print(f"The raft leader was killed {kills} times.")
        return command.returncode


if __name__ == "__main__":
    sys.exit(main())
