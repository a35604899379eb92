"""Measures failovers of Patroni: measure_patroni.py failover|faults COUNT [ETCD]. bench/postgresql.sh runs it."""

import itertools
import random
import signal
import sys
import threading
import time
from contextlib import closing, suppress
from typing import NamedTuple

import psycopg2
from hosts import Replicas, three_hosts
from lab import log_of, run
from nodes import FAST, Etcd, Node, settled
from waiting import until

INSERT = "INSERT INTO log VALUES (%s) RETURNING left(pg_walfile_name(pg_current_wal_lsn()), 8)"
IDS = itertools.count()


class Write(NamedTuple):
    id: int
    node: Node
    timeline: str
    sent: float
    acknowledged: float


def keep_writing(nodes: list[Node], commit: str) -> list[Write]:
    """Tries ten writes a second on every node, and returns the growing list of those that were acknowledged."""
    writes: list[Write] = []

    def write(node: Node) -> None:
        options = f"-c synchronous_commit={commit} -c log_min_messages=fatal"
        while True:
            time.sleep(0.2)
            with suppress(psycopg2.Error), closing(psycopg2.connect(node.dsn, options=options)) as connection:
                connection.autocommit, cursor = True, connection.cursor()
                while True:
                    row, sent = next(IDS), time.monotonic()
                    with suppress(psycopg2.errors.ReadOnlySqlTransaction):
                        cursor.execute(INSERT, [row])
                        writes.append(Write(row, node, cursor.fetchone()[0], sent, time.monotonic()))
                    time.sleep(0.1)

    for node in nodes:
        threading.Thread(target=write, args=[node], daemon=True).start()
    return writes


def first_of_successor(writes: list[Write], last: Write) -> Write:
    return until(lambda: next((it for it in writes if it.timeline > last.timeline), None), "another node writes", 300)


def late(writes: list[Write], everything: list[Write]) -> int:
    """Counts the writes that were sent to a primary after a later primary had acknowledged one."""
    begun = {it.timeline: it.acknowledged for it in sorted(everything, key=lambda it: -it.acknowledged)}
    return sum(any(timeline > it.timeline and at < it.sent for timeline, at in begun.items()) for it in writes)


def failover(store: Replicas | Etcd, nodes: list[Node], count: int) -> None:
    writes = keep_writing(nodes, "on")
    for with_raft_leader in [True, False] * count:
        primary = settled(nodes)

        def renewals(name: str = primary.host.name) -> int:
            return log_of(name).count("the leader with the lock")

        wanted = renewals() + 2
        until(lambda wanted=wanted: renewals() >= wanted, "the primary has just renewed", pause=0.02)
        primary.kill()
        last = writes[-1]
        if with_raft_leader:
            time.sleep(20)
            store.kill(member := store.raft_leader())
        gap = first_of_successor(writes, last).acknowledged - last.acknowledged
        print(f"the primary dies{', and the raft leader 20 s later' * with_raft_leader}: {gap:.1f} s without a write")
        if with_raft_leader:
            store.start(member)
        primary.start()


def faults(_: Replicas | Etcd, nodes: list[Node], count: int) -> None:
    writes, local = keep_writing(nodes, "on"), keep_writing(nodes, "local")
    for fault in itertools.islice(itertools.cycle(["kill", "freeze", "partition"]), count):
        primary = settled(nodes)
        time.sleep(random.uniform(2, 4))
        last, before = writes[-1], late(local, writes + local)
        if fault == "kill":
            primary.kill()
        elif fault == "freeze":
            primary.host.signal(signal.SIGSTOP)
        else:
            primary.host.cut_off()
        gap = first_of_successor(writes, last).acknowledged - last.acknowledged
        primary.host.connect()
        primary.host.signal(signal.SIGCONT)
        if fault == "kill":
            primary.start()
        until(lambda primary=primary: primary.get("replica"), "it is a standby", 300, 1)
        print(f"{fault}: {gap:.1f} s; {late(local, writes + local) - before} late writes with synchronous_commit=local")
    acknowledged = {it.id for it in writes}
    stored = set(map(int, run("psql", settled(nodes).dsn, "-Atc", "TABLE log").split()))
    print(f"{len(acknowledged - stored)} of {len(acknowledged)} acknowledged rows are lost")
    print(f"{late(writes, writes + local)} were acknowledged by a former primary")


def main(what: str, count: str, etcd: str = "") -> None:
    store = Etcd(etcd) if etcd else Replicas().__enter__()
    nodes = [Node(host, store.section, FAST if what == "faults" else {}) for host in three_hosts()]
    run("psql", settled(nodes).dsn, "-c", "CREATE TABLE log (id int8)")
    {"failover": failover, "faults": faults}[what](store, nodes, int(count))


if __name__ == "__main__":
    main(*sys.argv[1:])
