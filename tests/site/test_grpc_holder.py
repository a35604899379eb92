"""The holder of docs/grpc.md, on stock stubs, keeps its lease through failures and stops in time without a majority."""

import json
import os
import re
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from datetime import datetime
from pathlib import Path

import pytest
from cluster import FAILOVERS, NODES, Cluster
from places import BIN_DIR, DOCS, output
from program import TIMEOUT, Program
from proxies import Nginx
from secure import SecureCluster
from stubs import generate

HOLDER = DOCS / "examples/grpcio/holder.py"
DURATION = 10
Start = Callable[..., Program]


@pytest.fixture(scope="module")
def stubs(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return generate("python", tmp_path_factory.mktemp("checkout"))


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    with Cluster(FAILOVERS) as cluster:
        yield cluster


@pytest.fixture
def start(stubs: Path, tmp_path: Path) -> Iterator[Start]:
    def start(cluster: Cluster, first: int = 1, **more_env: str) -> Program:
        """Starts a holder that asks the replica `first` before the others."""
        endpoints = [cluster.address(node, "client") for node in sorted(NODES, key=lambda node: node != first)]
        env = {"PATH": os.environ["PATH"], "PYTHONPATH": str(stubs), "TENURE_ENDPOINTS": ",".join(endpoints)}
        program = Program([sys.executable, "-u", HOLDER], env | more_env, tmp_path / str(time.monotonic_ns()))
        stack.callback(program.process.wait, TIMEOUT)
        stack.callback(program.process.kill)
        return program

    with ExitStack() as stack:
        yield start


def tenure(cluster: Cluster, *words: str) -> str:
    return output(BIN_DIR / "tenure", *words, env={"XDG_CONFIG_HOME": str(cluster.dir), **cluster.env})


def token_of(holder: Program) -> int:
    """Waits until a holder works, and returns the only token with which it has worked."""
    holder.says("working", times=2)
    [token] = set(re.findall(r"working with token (\d+)\n", holder.log.read_text()))
    return int(token)


def replica_of(holder: Program, cluster: Cluster) -> int:
    endpoint = re.findall(r"using (\S+)\n", holder.log.read_text())[-1]
    return next(node for node in NODES if cluster.address(node, "client") == endpoint)


def assert_keeps_the_lease(holder: Program, cluster: Cluster, token: int) -> None:
    """Waits for work that only a renewal from now on can allow, and asks the cluster whether it agrees."""
    with pytest.raises(subprocess.TimeoutExpired):
        holder.process.wait(DURATION)
    holder.says("working", times=holder.log.read_text().count("working") + 1)
    status = json.loads(tenure(cluster, "get", "report", "-o", "json"))["status"]
    assert (status["state"], int(status["token"]), token_of(holder)) == ("HELD", token, token)


def test_the_holder_keeps_its_token_when_the_raft_leader_and_its_own_replica_die(
    start: Start, cluster: Cluster
) -> None:
    holder = start(cluster, first=cluster.raft_leader() % 3 + 1)
    token = token_of(holder)
    cluster.replace_raft_leader()
    assert_keeps_the_lease(holder, cluster, token)

    cluster.kill(replica_of(holder, cluster))
    assert_keeps_the_lease(holder, cluster, token)
    holder.interrupt()
    assert "RELEASED" in tenure(cluster, "history", "report")


def test_the_holder_stops_before_its_deadline_without_a_majority(start: Start, cluster: Cluster) -> None:
    holder = start(cluster)
    holder.says("working")
    cluster.kill(2)
    cluster.kill(3)
    # Every renewal that was answered was sent before now.
    latest_deadline = time.time() + DURATION
    assert holder.process.wait(TIMEOUT) == 1
    steps = re.findall(r"(?m)^(\S+) working", holder.log.read_text())
    assert datetime.fromisoformat(steps[-1]).timestamp() < latest_deadline


def test_a_waiter_leaves_a_replica_that_hangs_and_claims_the_next_grant(start: Start, cluster: Cluster) -> None:
    raft_leader = cluster.raft_leader()
    holder = start(cluster, first=raft_leader)
    first_token = token_of(holder)
    waiter = start(cluster, first=raft_leader % 3 + 1)
    waiter.says("waiting at position 1")

    hanging = cluster.processes[replica_of(waiter, cluster)]
    hanging.send_signal(signal.SIGSTOP)
    waiter.says("waiting at position 1", times=waiter.log.read_text().count("waiting") + 1)
    hanging.send_signal(signal.SIGCONT)
    assert "working" not in waiter.log.read_text()

    holder.interrupt()
    assert token_of(waiter) > first_token
    assert_keeps_the_lease(waiter, cluster, token_of(waiter))


def test_a_waiter_outlasts_the_streams_that_nginx_resets(start: Start, cluster: Cluster) -> None:
    tenure(cluster, "acquire", "report", "--holder", "other", "--duration", "1h")
    with Nginx(cluster) as proxy:
        waiter = start(cluster, TENURE_ENDPOINTS=proxy.endpoint)
        waiter.says("waiting at position 1")
        for node in NODES:
            cluster.kill(node)
            cluster.start(node)
            cluster.wait_until_ready()
        waiter.says("waiting at position 1", times=2)
        tenure(cluster, "revoke", "report", "--holder-is-dead")
        waiter.says("working")


def test_the_holder_stops_when_its_hold_is_revoked(
    start: Start, cluster: Cluster, capfd: pytest.CaptureFixture[str]
) -> None:
    holder = start(cluster)
    holder.says("working")
    tenure(cluster, "revoke", "report")
    assert holder.process.wait(TIMEOUT) == 1
    assert "lost: REVOKED" in capfd.readouterr().err


def test_the_holder_shows_its_certificate_to_a_secure_cluster(start: Start) -> None:
    with SecureCluster() as cluster:
        files = {"TENURE_CA": "ca.pem", "TENURE_CERT": "user-alice.pem", "TENURE_KEY": "user-alice.key"}
        holder = start(cluster, **{name: str(cluster.secrets / file) for name, file in files.items()})
        holder.says("working")
        holder.interrupt()
