"""One cluster in the sandbox, and the routes that lead to it."""

from __future__ import annotations

import os
import re
import subprocess
from contextlib import ExitStack
from typing import Any, NamedTuple

from behaviour.world import Replica
from cluster import BIN_DIR, CALM, NODES, Cluster
from proxies import HAProxy, Nginx
from waiting import until

from .apps import App
from .clients import ROOT, Program
from .guard import Guard
from .network import BAD, HOST, PREFERRED, SERVICE_HOST, SERVICE_PORTS, Group, Network
from .timeline import DURATION

ROUTES = ("direct", "service", "haproxy", "nginx")
# The pause between two steps of work. About 90 leaders work at once.
STEP_MS = 100


class Route(NamedTuple):
    endpoints: str
    urls: str
    group: Group = Group.ONE_ADDRESS


class FaultyCluster(Cluster):
    """Its bad replica has a group id for the firewall, and a disk that can hang."""

    def __init__(self) -> None:
        super().__init__(CALM, {"limits.connections_per_source": 2000}, host=HOST)
        self._library, self._delay_file = self.dir / "slow_disk.so", self.dir / "delay"
        source = ROOT / "tests/process/src/slow_disk.c"
        subprocess.run(["cc", "-shared", "-fPIC", "-o", self._library, source], check=True)
        self._delay_file.touch()

    def spawn(self, node: int, command: list[str], **options: Any) -> subprocess.Popen[bytes]:
        if node == BAD:
            env = {**os.environ, "LD_PRELOAD": str(self._library), "SLOW_DISK_FILE": str(self._delay_file)}
            options |= {"group": int(Group.BAD_REPLICA), "env": env}
        return super().spawn(node, [*PREFERRED, *command], start_new_session=True, **options)

    def delay_syncs(self, seconds: int) -> None:
        os.truncate(self._delay_file, seconds * 1000)

    def metric(self, node: int, name: str) -> int:
        """Returns the sum over all labels."""
        values = re.findall(rf"(?m)^tenure_{name}(?:{{.*}})? (\d+)", self.page(node, "/metrics"))
        assert values, f"there is no metric tenure_{name}"
        return sum(map(int, values))

    def make_raft_leader(self, node: int) -> None:
        def leads() -> bool:
            if self.metric(node, "is_raft_leader"):
                return True
            command = [BIN_DIR / "tenure", "cluster", "transfer-leader", str(node)]
            subprocess.run(command, env=self.env, capture_output=True, check=False)
            return False

        until(leads, f"replica {node} is the Raft leader")


class Testbed:
    """The stack ends all its processes."""

    def __init__(self, routes: list[str], stack: ExitStack, *, has_guard: bool = False) -> None:
        self.cluster = cluster = FaultyCluster()
        # The firewall comes first, because it marks only new connections.
        self.network = Network(cluster)
        stack.enter_context(cluster)
        # The runner's own calls go to a replica that is not the bad one.
        self.replica = Replica(HOST, cluster.first_port)
        # The guard is outside the clients' firewall groups, so it could end a lease whose holder is cut off.
        self.guard = Guard(cluster.dir, stack).start(cluster.env) if has_guard else None
        options = {"group": int(Group.DIRECT), "start_new_session": True}
        self._stack, self._haproxy = stack, HAProxy(cluster, **options)
        grpc, http = (f"{SERVICE_HOST}:{port}" for port in SERVICE_PORTS.values())
        self._routes = {
            "direct": Route(cluster.env["TENURE_ENDPOINTS"], cluster.env["TENURE_URLS"], Group.DIRECT),
            "service": Route(grpc, f"http://{http}"),
        }
        for proxy in self._haproxy, Nginx(cluster, **options):
            if proxy.PROGRAM in routes:
                stack.enter_context(proxy)
                self._routes[proxy.PROGRAM] = Route(proxy.endpoint, proxy.url)

    def start(self, program: Program, route: str, lease: str, holder: str, mode: str = "none") -> App:
        """Starts an application, whose logs go to the folder of its lease."""
        endpoints, urls, group = self._routes[route]
        arguments = [endpoints if program.speaks_grpc else urls, lease, holder, str(DURATION * 1000), mode]
        command = ["env", f"ELECTION_STEP_MS={STEP_MS}", *program.command, *arguments]
        folder = self.cluster.dir / lease
        folder.mkdir(exist_ok=True)
        app = App(holder, command, folder, int(group), env=self.guard.env if self.guard else None)
        self._stack.callback(app.kill)
        return app

    def admit_clients(self, *nodes: int) -> None:
        """Lets new connections of all routes reach only these replicas."""
        if "haproxy" in self._routes:
            self._haproxy.use_only(*nodes)
        self.network.change(reachable=nodes)

    def wait_until_healthy(self) -> None:
        self.cluster.wait_until_ready()
        if "haproxy" in self._routes:
            until(lambda: self._haproxy.healthy_nodes() == set(NODES), "HAProxy uses all replicas", pause=0.25)
