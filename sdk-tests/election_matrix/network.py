"""The firewall of the sandbox. All processes share loopback, so it tells them apart by their group ids."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterable
from dataclasses import dataclass, replace
from enum import IntEnum
from pathlib import Path
from subprocess import PIPE

from cluster import NODES, PORTS, Cluster

# The replica that gets the fault. Raft leadership is moved to it or away from it.
BAD = 3
HOST, RELAY_HOST, SERVICE_HOST = "127.0.0.10", "127.0.0.11", "127.0.0.12"
SERVICE_PORTS = {"client": 7400, "kube": 7403}
# Hundreds of clients must not starve the servers, which get this prefix and a session. Linux schedules by either.
PREFERRED = ["nice", "-n", "-10"]


class Group(IntEnum):
    """The group id of a process, and the mark of the connections that it opens. The runner has none of them."""

    BAD_REPLICA = 61001
    # Proxies, and clients that know all endpoints.
    DIRECT = 61002
    # These clients cannot reach the replicas' own addresses, so discovery does not bypass their route.
    ONE_ADDRESS = 61003


@dataclass(frozen=True)
class Rules:
    # The replicas that accept new connections of clients.
    reachable: tuple[int, ...] = NODES
    # New connections of clients go through the relay.
    relayed: bool = False
    # The ports of the bad replica that drop all packets. If there are any, so do the connections that it opens.
    dropped: tuple[str, ...] = ()


class Network:
    def __init__(self, cluster: Cluster) -> None:
        self._cluster, self._rules = cluster, Rules()
        relay = [*PREFERRED, sys.executable, "-IS", Path(__file__).with_name("delay.py"), RELAY_HOST, HOST]
        relay += map(str, self._ports(NODES))
        self._relay = subprocess.Popen(relay, stdin=PIPE, stdout=PIPE, text=True, start_new_session=True)
        self.delay_responses(0)
        self._block_direct_access()
        self.change()

    def _block_direct_access(self) -> None:
        """The rule has its own table and needs no connection tracking, so nothing slips through when others change."""
        packets = f"meta skgid {Group.ONE_ADDRESS:d} ip daddr {HOST} tcp dport {_set(self._ports(NODES))}"
        script = f"""table ip one_address {{
            chain marks {{ type filter hook output priority -160; {packets} meta mark set 1; }}
            chain rejects {{ type filter hook input priority -10; meta mark 1 reject with tcp reset; }}
        }}
        """
        subprocess.run(["nft", "--file", "-"], input=script, text=True, check=True)

    def delay_responses(self, seconds: float) -> None:
        """Applies to the connections that go through the relay."""
        print(seconds, file=self._relay.stdin, flush=True)
        if not self._relay.stdout.readline():
            raise RuntimeError("the relay has ended")

    def change(self, **changes: object) -> None:
        """Sets fields of `Rules`, in one step."""
        self._rules = replace(self._rules, **changes)
        chains = {
            "marks { type filter hook output priority -150": self._marks(),
            "routes { type nat hook output priority -100": self._routes(),
            "faults { type filter hook input priority 0": self._faults(),
        }
        body = "".join(f"chain {head}; {''.join(f'{rule}; ' for rule in rules)}}}\n" for head, rules in chains.items())
        script = f"add table ip matrix\nflush table ip matrix\ntable ip matrix {{\n{body}}}\n"
        subprocess.run(["nft", "--file", "-"], input=script, text=True, check=True)

    def disconnect_clients(self, nodes: Iterable[int] = NODES) -> None:
        """Resets every connection to a client port of these replicas."""
        sockets = " or ".join(f"src {HOST}:{port}" for port in self._ports(nodes))
        subprocess.run(["ss", "--kill", "-nt", "state", "established", sockets], capture_output=True, check=True)

    def nodes_with_clients(self) -> set[int]:
        """Returns the replicas that have an open connection at a client port."""
        sockets = subprocess.check_output(["ss", "-Hnt", "state", "established", "src", HOST], text=True)
        ports = {int(line.split()[2].rpartition(":")[2]) for line in sockets.splitlines()}
        return {node for node in NODES if ports.intersection(self._ports([node]))}

    def drop(self, *ports: str) -> None:
        """Drops the packets of these ports of the bad replica, or else of all."""
        self.change(dropped=ports or PORTS)

    def _ports(self, nodes: Iterable[int], kinds: Iterable[str] = SERVICE_PORTS) -> list[int]:
        return [self._cluster.port(node, kind) for node in nodes for kind in kinds]

    def _marks(self) -> Iterable[str]:
        return (f"ct state new meta skgid {group:d} ct mark set {group:d}" for group in Group)

    def _routes(self) -> Iterable[str]:
        """As with kube-proxy, each new connection to the service goes to a random replica, healthy or not."""
        nodes, host = self._rules.reachable, RELAY_HOST if self._rules.relayed else HOST
        for kind, port in SERVICE_PORTS.items():
            for index, node in enumerate(nodes):
                chosen = f"ip daddr {SERVICE_HOST} tcp dport {port} numgen random mod {len(nodes) - index} 0"
                yield f"{chosen} dnat to {host}:{self._cluster.port(node, kind)}"
        if self._rules.relayed:
            yield f"ct mark {Group.DIRECT:d} tcp dport {_set(self._ports(NODES))} dnat to {RELAY_HOST}"

    def _faults(self) -> Iterable[str]:
        if others := set(NODES) - set(self._rules.reachable):
            connections = f"ct state new ct mark {Group.DIRECT:d} ct original ip daddr {HOST}"
            yield f"{connections} tcp dport {_set(self._ports(others))} reject with tcp reset"
        if ports := self._ports([BAD], self._rules.dropped):
            yield f"ct mark {Group.BAD_REPLICA:d} drop"
            yield from (f"tcp {end} {_set(ports)} drop" for end in ("sport", "dport"))


def _set(ports: Iterable[int]) -> str:
    return f"{{ {', '.join(map(str, ports))} }}"
