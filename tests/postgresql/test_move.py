"""The move from etcd and the address of the primary, as docs/postgresql.md has them. ETCD names the program."""

import os
import shutil

import psycopg2
import pytest
from hosts import Replicas, three_hosts
from lab import FILES, attempt, blocks, run, start
from nodes import FAST, Etcd, Loopback, Node, settled
from waiting import until


def has_the_address(node):
    dsn = "host=10.0.0.100 user=postgres connect_timeout=2 target_session_attrs=read-write"
    return node.host.name in attempt("psql", dsn, "-c", "SHOW data_directory").stdout


@pytest.fixture(scope="module")
def etcd():
    return Etcd(os.environ["ETCD"])


def pause_and_stop(nodes, section):
    """Gives the nodes a new section, and returns the command that copies their records."""
    old_file = shutil.copy(nodes[0].file, FILES / "old.yml")
    nodes[0].patronictl("pause --wait")
    for node in nodes:
        node.process.terminate()
        node.process.wait(120)
        node.configure(section)
    return "tenure-patroni", "copy", old_file, nodes[0].file


def start_all(nodes):
    for node in nodes:
        node.start()
    until(lambda: all(node.host.name in node.patronictl("list") for node in nodes), "all nodes are listed")


def test_a_cluster_and_its_standby_clusters_are_moved_with_their_records(etcd):
    main = [Node(Loopback(), etcd.section, FAST | {"failsafe_mode": True}, "main") for _ in range(2)]
    primary = settled(main)
    follows = FAST | {"standby_cluster": {"host": primary.host.ip, "port": 5432}, "synchronous_mode": False}
    remote, stuck = (Node(Loopback(), etcd.section, follows, scope) for scope in ("remote", "stuck"))
    until(lambda: remote.get("standby-leader") and stuck.get("standby-leader"), "both lead")
    configs = {node: node.patronictl("show-config") for node in (primary, remote, stuck)}
    session = psycopg2.connect(primary.dsn)
    session.cursor().execute("CREATE TABLE orders AS SELECT 'open during the move'")

    with Replicas() as replicas:
        run(*pause_and_stop([remote], replicas.section))
        start_all([remote])

        copy = pause_and_stop(main, replicas.section)
        copied = run(*copy)
        assert all(f"/service/main/{key} is copied" in copied for key in ("initialize", "sync", "failsafe", "status"))
        assert run(*copy) == copied.replace("copied", "there already")
        start_all(main)

        copy = pause_and_stop([stuck], replicas.section)
        start_all([stuck])
        assert "not paused" in attempt("patronictl", "-c", stuck.file, "resume").stderr
        run(*copy)

        for node, config in configs.items():
            node.patronictl("resume --wait")
            until(lambda node=node: node.get("leader"), "the node leads again")
            assert node.patronictl("show-config") == config
        session.commit()
        for node in (remote, stuck):
            until(lambda node=node: "move" in attempt("psql", node.dsn, "-c", "TABLE orders").stdout, "it has the row")
        for node in (remote, stuck, *main):
            node.stop()


def test_the_primary_keeps_running_without_a_copy_and_its_address_follows_a_switchover(etcd):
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
