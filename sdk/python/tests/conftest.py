"""Each test worker has three real replicas, and each test has a namespace."""

import os
import signal
import subprocess
import sys
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress

import pytest
from cluster import Cluster

import tenure


@pytest.fixture(scope="session")
def cluster():
    with Cluster() as cluster:
        yield cluster


@pytest.fixture
def namespace():
    return uuid.uuid4().hex


@pytest.fixture
def given_order(monkeypatch):
    """Makes clients try their URLs in the order in which they are given."""

    def rank(transport, replica):
        return (*transport.settings.urls, replica).index(replica)

    monkeypatch.setattr("tenure._core.transport.Transport._rank", rank)


@pytest.fixture
def pool():
    pool = ThreadPoolExecutor(8)
    yield pool
    pool.shutdown(wait=False)


@pytest.fixture
def connect(cluster, namespace):
    with ExitStack() as stack:

        def connect(urls=cluster.urls, discovery=False, **options):
            return stack.enter_context(tenure.Client(urls, namespace=namespace, discovery=discovery, **options))

        yield connect


@pytest.fixture
def client(connect):
    return connect()


@pytest.fixture
def python(cluster, namespace, tmp_path):
    """Returns a function that starts Python. The processes and their children end with the test."""
    processes = []

    def start(*args, **env):
        env = {**os.environ, **cluster.env, "NAMESPACE": namespace, **env}
        options = {"stdout": subprocess.PIPE, "text": True, "start_new_session": True}
        processes.append(subprocess.Popen([sys.executable, *args], env=env, cwd=tmp_path, **options))
        return processes[-1]

    yield start
    for process in processes:
        with process, suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
