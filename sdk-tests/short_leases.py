#!/usr/bin/env python3
"""Checks that leaders with short leases keep their terms while one of three mTLS replicas fails.

Leases of 2 s must survive every fault, and leases of 1 s all but a freeze or a partition of the Raft leader. The result
depends on timing, so run it on an idle machine. It needs root, to make namespaces. TENURE_BIN_DIR names the folder of
tenured, tenure and examples/election-app; the default is target/debug.
"""

from __future__ import annotations

import argparse
import itertools
import os
import random
import shutil
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

sys.dont_write_bytecode = True
from cluster import BIN_DIR, FAILOVERS, NODES  # noqa: E402
from election_matrix import sandbox  # noqa: E402
from election_matrix.apps import PATIENCE, App  # noqa: E402
from election_matrix.clients import SDKS, Program  # noqa: E402
from election_matrix.timeline import now  # noqa: E402
from secure import SecureCluster  # noqa: E402
from waiting import until  # noqa: E402

CLIENTS = (*SDKS, "python-asyncio", "elect")
DURATIONS_MS = (1000, 2000)
# A fault lasts longer than any lease, so no leader can merely wait for its end.
FAULT_SECONDS = 2.2
# The firewall tells the replicas apart by their group ids, which follow this one.
FIRST_GROUP = 61000
# Linux may share the cores by session, and then `nice` protects no process from the other work of the machine.
OWN_SESSION = "setsid"
ERROR_LINES = 4
RANDOM = random.Random(os.environ.get("TENURE_TEST_SEED", "0"))


class Replicas(SecureCluster):
    """Three replicas with the default timing, and their faults. Each fault returns when it is over."""

    def __init__(self) -> None:
        super().__init__(FAILOVERS)

    def spawn(self, node: int, command: list[str], **options: Any) -> subprocess.Popen[bytes]:
        return subprocess.Popen([OWN_SESSION, *command], group=FIRST_GROUP + node, **options)

    def copy_logs(self, folder: Path) -> None:
        folder.mkdir(parents=True, exist_ok=True)
        for file in [*self.dir.glob("*.log"), *self.dir.glob("*.err")]:
            shutil.copy(file, folder)

    def make_raft_leader(self, node: int) -> None:
        def leads() -> bool:
            if not (is_leader := self.is_raft_leader(node)):
                command = [BIN_DIR / "tenure", "cluster", "transfer-leader", str(node)]
                subprocess.run(command, env=self.env | self.credentials, capture_output=True, check=False)
            return is_leader

        until(leads, f"replica {node} is the Raft leader")

    def crash(self, node: int) -> None:
        self.kill(node)
        time.sleep(FAULT_SECONDS)
        self.start(node)

    def restart_all(self) -> None:
        for node in NODES:
            self.processes[node].terminate()
            self.processes[node].wait(PATIENCE)
            self.start(node)
            self.wait_until_ready()

    def freeze(self, node: int) -> None:
        self.suspend(node)
        time.sleep(FAULT_SECONDS)
        self.resume()

    def partition(self, node: int) -> None:
        """Drops all packets between a replica and its peers. Its clients still reach it."""
        port, group = self.port(node, "peer"), FIRST_GROUP + node
        script = f"""table ip partition {{
            chain faults {{
                type filter hook input priority 0
                ct mark {group} drop; tcp sport {port} drop; tcp dport {port} drop
            }}
        }}
        """
        subprocess.run(["nft", "--file", "-"], input=script, text=True, check=True)
        time.sleep(FAULT_SECONDS)
        subprocess.run(["nft", "delete", "table", "ip", "partition"], check=True)


def mark_connections() -> None:
    """Marks each connection that a replica opens with the group id of that replica."""
    rules = "".join(f"ct state new meta skgid {FIRST_GROUP + n} ct mark set {FIRST_GROUP + n}; " for n in NODES)
    script = f"table ip marks {{\nchain marks {{ type filter hook output priority -150; {rules}}}\n}}\n"
    subprocess.run(["nft", "--file", "-"], input=script, text=True, check=True)


class Fault(NamedTuple):
    """One fault. Leases of at least `survived_by_ms` must survive it."""

    kind: str
    detail: str
    survived_by_ms: int
    raft_leader: int
    inject: Callable[[], None]


def faults_of(args: argparse.Namespace, replicas: Replicas) -> Iterator[Fault]:
    """Six faults of a kind hit every replica as the Raft leader and as a follower."""
    kinds = [
        ("kill", args.kills, 1000, replicas.crash),
        ("freeze", args.freezes, 2000, replicas.freeze),
        ("partition", args.partitions, 2000, replicas.partition),
    ]
    for kind, count, raft_leader_ms, inject in kinds:
        for number, node in zip(range(count), itertools.cycle(NODES)):
            if number % 2:
                yield Fault(kind, f"of replica {node}, a follower", 1000, node % len(NODES) + 1, partial(inject, node))
            else:
                yield Fault(kind, f"of replica {node}, the Raft leader", raft_leader_ms, node, partial(inject, node))
    for _, node in zip(range(args.restarts), itertools.cycle(NODES)):
        yield Fault("restart", f"of all replicas, with {node} as the Raft leader", 1000, node, replicas.restart_all)


class Leader:
    """The only candidate of an election, which campaigns again after a loss."""

    def __init__(self, program: Program, duration_ms: int, number: int, replicas: Replicas) -> None:
        self.client, self.duration_ms = program.name, duration_ms
        name = f"{program.name}-{duration_ms}-{number}"
        endpoints = replicas.env["TENURE_ENDPOINTS"] if program.speaks_grpc else ",".join(replicas.urls)
        command = [OWN_SESSION, *program.command, endpoints, name, name, str(duration_ms), "none"]
        self.app = App(name, command, replicas.dir, env=replicas.credentials | {"ELECTION_STEP_MS": "50"})
        self._token = 0

    def has_new_term(self) -> bool:
        """Waits for the next step of work, and tells whether its token differs from that of the last call."""
        since = now()

        def token() -> int:
            words = self.app.last_line().split()
            return int(words[2]) if words[:1] == ["working"] and int(words[1]) > since else 0

        before, self._token = self._token, until(token, f"{self.app.holder} works", PATIENCE, pause=0.01)
        return before != self._token


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--client", action="append", choices=CLIENTS, help="may be repeated; default: all")
    parser.add_argument("--leaders", type=int, default=1, help="for each client and duration; default: 1")
    for name, default in {"kills": 6, "freezes": 6, "partitions": 6, "restarts": 3}.items():
        parser.add_argument(f"--{name}", type=int, default=default, metavar="N", help=f"default: {default}")
    parser.add_argument("--logs", type=Path, metavar="DIR", help="keep the logs of replicas and applications here")
    sandbox.add_arguments(parser)
    args = parser.parse_args()
    counts = args.kills, args.freezes, args.partitions, args.restarts
    if args.leaders < 1 or min(counts) < 0 or not any(counts):
        parser.error("there must be at least one leader and one fault, and no number may be negative")
    return args


def print_table(clients: list[str], kinds: Counter[str], losses: Counter[tuple[str, int, str]]) -> None:
    rows = [["lost terms", *clients]]
    for (kind, count), duration in itertools.product(kinds.items(), DURATIONS_MS):
        rows.append([f"{count} x {kind}, {duration} ms", *(str(losses[kind, duration, it]) for it in clients)])
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    for row in rows:
        print("  ".join(map(str.ljust, row, widths)).rstrip())


def main() -> int:
    args = parse_arguments()
    clients = list(dict.fromkeys(args.client or CLIENTS))
    programs = sandbox.enter(args, clients)
    mark_connections()
    kinds: Counter[str] = Counter()
    losses: Counter[tuple[str, int, str]] = Counter()
    has_failed = False
    with ExitStack() as stack:
        replicas, leaders = stack.enter_context(Replicas()), []
        if args.logs:
            stack.callback(replicas.copy_logs, args.logs)
        # They start one at a time, because the start of a runtime takes a whole core.
        for program, duration_ms, number in itertools.product(programs, DURATIONS_MS, range(args.leaders)):
            leaders.append(Leader(program, duration_ms, number, replicas))
            stack.callback(leaders[-1].app.kill)
            leaders[-1].app.wait_for_work()
        for leader in leaders:
            leader.has_new_term()
        for fault in faults_of(args, replicas):
            replicas.make_raft_leader(fault.raft_leader)
            # The fault meets the leaders at any point of their renewal intervals.
            time.sleep(RANDOM.uniform(0.5, 1))
            fault.inject()
            replicas.wait_until_ready()
            time.sleep(max(DURATIONS_MS) / 2000)
            kinds[fault.kind] += 1
            for leader in filter(Leader.has_new_term, leaders):
                losses[fault.kind, leader.duration_ms, leader.client] += 1
                if leader.duration_ms >= fault.survived_by_ms:
                    has_failed = True
                    title = f"FAILED {leader.app.holder} has lost its term in a {fault.kind} {fault.detail}"
                    print(title, *leader.app.errors.read_text().splitlines()[-ERROR_LINES:], sep="\n    ", flush=True)
    print_table(clients, kinds, losses)
    print("FAILED" if has_failed else "ok: leases of 1000 ms need not survive a silent Raft leader")
    return int(has_failed)


if __name__ == "__main__":
    sys.exit(main())
