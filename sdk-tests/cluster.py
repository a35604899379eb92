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
import subprocess
import sys
import tempfile
import time
import urllib.request
from pathlib import Path

BIN_DIR = Path(os.environ.get("TENURE_BIN_DIR") or Path(__file__).resolve().parents[1] / "target/debug")
NODES = (1, 2, 3)
PORTS = ("client", "peer", "http", "kube")


class Cluster:
    """Three replicas on a loopback address of their own. Leaving the `with` block kills them."""

    def __init__(self, more_config: str = "", program: Path = BIN_DIR / "tenured") -> None:
        self.host = "127." + ".".join(str(random.SystemRandom().randint(1, 254)) for _ in range(3))
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self.urls = [f"http://{self.address(node, 'kube')}" for node in NODES]
        self.env = {
            "TENURE_URLS": ",".join(self.urls),
            "TENURE_ENDPOINTS": ",".join(self.address(node, "client") for node in NODES),
        }
        self._more_config, self._program = more_config, program
        self._temporary = tempfile.TemporaryDirectory(prefix="tenure-")
        self.dir = Path(self._temporary.name)

    def __enter__(self) -> Cluster:
        try:
            for node in NODES:
                self.start(node)
            self.wait_until_ready()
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
        return f"{self.host}:{17400 + 10 * node + PORTS.index(port)}"

    def start(self, node: int) -> None:
        """Starts a replica, and does not wait for it."""
        lines = [f"node_id = {node}", f'data_dir = "{self.dir}/{node}"', "bootstrap = true", self._more_config]
        lines += ["[listen]"] + [f'{port} = "{self.address(node, port)}"' for port in PORTS]
        lines += [f'[[members]]\nnode_id = {other}\npeer = "{self.address(other, "peer")}"' for other in NODES]
        config = self.dir / f"{node}.toml"
        config.write_text("\n".join(lines))
        with open(self.dir / f"{node}.log", "ab") as log:
            command = [str(self._program), "serve", "--config", str(config)]
            self.processes[node] = subprocess.Popen(command, stdout=log, stderr=log)

    def kill(self, node: int) -> None:
        """Ends a replica with SIGKILL."""
        process = self.processes.pop(node)
        process.kill()
        process.wait()

    def wait_until_ready(self) -> None:
        """Waits until every running replica serves clients."""
        deadline = time.monotonic() + 60
        for node, process in self.processes.items():
            while _page(f"http://{self.address(node, 'http')}/readyz") is None:
                if process.poll() is not None or time.monotonic() > deadline:
                    raise RuntimeError(f"replica {node} is not ready:\n" + (self.dir / f"{node}.log").read_text())
                time.sleep(0.05)

    def raft_leader(self) -> int:
        """Waits until a running replica says that it is the raft leader, and returns its node id."""
        deadline = time.monotonic() + 60
        while time.monotonic() < deadline:
            for node in self.processes:
                members = json.loads(_page(f"{self.urls[node - 1]}/v1/cluster") or "{}").get("members", [])
                if any(member.get("isRaftLeader") and int(member["nodeId"]) == node for member in members):
                    return node
            time.sleep(0.05)
        raise RuntimeError("the cluster has no raft leader")

    def replace_raft_leader(self) -> None:
        """Kills the raft leader, and starts it again once the others have elected a new one."""
        node = self.raft_leader()
        self.kill(node)
        self.raft_leader()
        self.start(node)
        self.wait_until_ready()


def _page(url: str) -> bytes | None:
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=2) as response:
            return bytes(response.read())
    except OSError:
        return None


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--kill-raft-leader-every", type=float, metavar="SECONDS")
    parser.add_argument("command", nargs="+")
    args = parser.parse_args()
    interval = args.kill_raft_leader_every
    with Cluster() as cluster, subprocess.Popen(args.command, env={**os.environ, **cluster.env}) as command:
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
