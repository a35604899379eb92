"""A stock channel with the service config and the options of docs/grpc.md avoids a bad replica."""

import importlib
import re
import shutil
import uuid
from collections.abc import Iterator
from pathlib import Path
from types import ModuleType

import grpc
import pytest
from cluster import CALM, NODES, Cluster
from places import DOCS
from stubs import blocks, generate
from waiting import until

EXAMPLES = DOCS / "examples/grpcio"
ADDRESSES = "127.0.0.1:7400,127.0.0.1:7410,127.0.0.1:7420"
# This is less than the 20 s after which gRPC would give up a ping or a connection by default.
DEADLINE = 15


class Client:
    def __init__(self, stubs: ModuleType, cluster: Cluster, without: str = "") -> None:
        """`without` names an option of the guide to leave out."""
        lines = blocks("python")[0].replace(ADDRESSES, cluster.env["TENURE_ENDPOINTS"]).splitlines()
        scope = {"grpc": grpc, "Path": lambda name: Path(EXAMPLES, name)}
        exec("\n".join(line for line in lines if f'"{without}"' not in line), scope)  # noqa: S102 - The guide is trusted.
        self.stub, self.messages = stubs.lease_pb2_grpc.LeaseServiceStub(scope["channel"]), stubs.lease_pb2

    def acquire(self, **options: object) -> int:
        """Takes a new lease, and returns the replica that has granted it."""
        name = uuid.uuid4().hex
        request = self.messages.AcquireRequest(name=name, holder="me", request_id=name, duration={"seconds": 60})
        [response] = self.stub.Acquire(request, timeout=DEADLINE, **options)
        assert response.HasField("granted")
        return response.header.served_by

    def replicas_in_use(self) -> set[int]:
        return {self.acquire() for _ in range(9)}


@pytest.fixture(scope="module")
def stubs(tmp_path_factory: pytest.TempPathFactory) -> ModuleType:
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(generate("python", tmp_path_factory.mktemp("checkout")))
        importlib.import_module("tenure.v1.lease_pb2_grpc")
        return importlib.import_module("tenure.v1")


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    with Cluster(CALM) as cluster:
        yield cluster


def test_the_guide_shows_the_published_file() -> None:
    assert blocks("json") == [(EXAMPLES / "service-config.json").read_text()]


@pytest.mark.parametrize("fault", ["kill", "suspend"])
def test_no_call_fails_when_a_follower_dies_or_freezes(stubs: ModuleType, cluster: Cluster, fault: str) -> None:
    client = Client(stubs, cluster)
    until(lambda: client.replicas_in_use() == set(NODES))
    follower = cluster.raft_leader() % 3 + 1
    getattr(cluster, fault)(follower)
    assert client.replicas_in_use() == set(NODES) - {follower}


def test_no_call_waits_at_a_replica_that_is_not_ready(stubs: ModuleType, cluster: Cluster) -> None:
    follower = cluster.raft_leader() % 3 + 1
    cluster.kill(follower)
    shutil.rmtree(cluster.dir / str(follower))
    cluster.start(follower)
    until(lambda: cluster.page(follower, "/healthz"))
    client = Client(stubs, cluster)
    until(lambda: client.replicas_in_use() == set(NODES) - {follower})
    started = re.findall(r'grpc_server_started_total.*"Acquire".* (\d+)', cluster.page(follower, "/metrics"))
    assert started == ["0"]


def test_the_pings_do_not_end_a_quiet_wait(stubs: ModuleType, cluster: Cluster) -> None:
    client = Client(stubs, cluster)
    for holder, results in ("first", ["granted"]), ("second", ["queued", "denied"]):
        terms = {"duration": {"seconds": 600}, "wait_for": {"seconds": 12}}
        request = client.messages.AcquireRequest(name="db", holder=holder, request_id=holder, **terms)
        assert [response.WhichOneof("result") for response in client.stub.Acquire(request, timeout=60)] == results


def test_gzip_and_a_missing_authority_fail_as_the_guide_says(stubs: ModuleType, cluster: Cluster) -> None:
    with pytest.raises(grpc.RpcError, match="UNIMPLEMENTED"):
        Client(stubs, cluster).acquire(compression=grpc.Compression.Gzip)
    with pytest.raises(grpc.RpcError, match="UNAVAILABLE"):
        Client(stubs, cluster, without="grpc.default_authority").acquire()
