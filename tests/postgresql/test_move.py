"""The move from etcd and the address of the primary, as docs/postgresql.md has them. ETCD names the program."""

import os

import psycopg2
from hosts import Replicas, three_hosts
from lab import attempt, blocks, run, start
from nodes import FAST, Etcd, Node, settled
from waiting import until


def has_the_address(node):
    dsn = "host=10.0.0.100 user=postgres connect_timeout=2 target_session_attrs=read-write"
    return node.host.name in attempt("psql", dsn, "-c", "SHOW data_directory").stdout


def test_the_primary_keeps_running_and_its_address_follows_a_switchover():
    etcd = Etcd(os.environ["ETCD"])
    nodes = [Node(host, etcd.section, FAST) for host in three_hosts()]
    primary = settled(nodes)
    primary.patronictl("edit-config --force --pg work_mem=7MB")
    config = primary.patronictl("show-config")
    session = psycopg2.connect(primary.dsn)
    session.cursor().execute("CREATE TABLE orders AS SELECT 'open during the move'")

    with Replicas() as replicas:
        primary.patronictl("pause --wait")
        for node in nodes:
            node.process.terminate()
            node.process.wait(120)
            node.configure(replicas.section)
            run("tenure-patroni", "validate", node.file)
        for member in (1, 2, 3):
            etcd.kill(member)
        for node in sorted(nodes, key=lambda node: node is primary):
            node.start()
            until(lambda node=node: node.host.name in node.patronictl("list"), "the node is listed")
        until(lambda: "Maintenance mode: on" in primary.patronictl("list"), "the list says so")
        primary.patronictl("resume --wait")
        assert settled(nodes) is primary
        assert primary.patronictl("show-config") == config
        session.commit()

        for node in nodes:
            start("elect", *node.host.enter, "sh", "-c", blocks("postgresql.md", "sh")[-1])
        until(lambda: has_the_address(primary), "the primary has the address")
        successor = next(node for node in nodes if node.get("synchronous"))
        primary.patronictl(f"switchover --force --candidate {successor.host.name}")
        until(lambda: has_the_address(successor), "the address has followed")
        assert run("psql", successor.dsn, "-Atc", "TABLE orders") == "open during the move\n"
