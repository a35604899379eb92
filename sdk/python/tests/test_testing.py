"""The server that applications start for their own tests."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
from pathlib import Path

import pytest
from cluster import BIN_DIR
from support import SDK, TIMEOUT, until

import tenure
from tenure.testing import TestServer


@pytest.fixture(autouse=True)
def tenured(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TENURED", str(BIN_DIR.resolve() / "tenured"))


def run_python(*arguments: object) -> str:
    done = subprocess.run([sys.executable, *map(str, arguments)], capture_output=True, text=True, timeout=3 * TIMEOUT)
    return done.stdout + done.stderr


def test_the_example_passes() -> None:
    example = SDK / "../../docs/examples/python/testing/test_failover.py"
    assert "2 passed" in run_python("-m", "pytest", "-p", "no:cacheprovider", example)


def test_the_fixture_is_opt_in(request: pytest.FixtureRequest) -> None:
    with pytest.raises(pytest.FixtureLookupError):
        request.getfixturevalue("tenure_server")


def test_the_class_needs_no_pytest() -> None:
    code = "import sys; sys.modules['pytest'] = None; from tenure.testing import TestServer; print(TestServer.__name__)"
    assert run_python("-c", code) == "TestServer\n"


def test_servers_are_separate_and_ignore_credentials_in_the_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    for variable in "TENURE_CA", "TENURE_CERT", "TENURE_KEY", "TENURE_TOKEN_FILE":
        monkeypatch.setenv(variable, "/missing")
    with TestServer() as one, TestServer() as other:
        assert one.client(namespace="shop").lease("a").acquire()
        with pytest.raises(LookupError, match="nobody holds"):
            other.revoke("a", namespace="shop")
        one.revoke("a", namespace="shop")
        with pytest.raises(LookupError, match="nobody holds"):
            one.revoke("a", namespace="shop")


def test_a_paused_server_from_the_path_leaves_nothing_behind(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("TENURED")
    monkeypatch.setenv("PATH", str(BIN_DIR.resolve()))
    with TestServer() as server:
        assert os.listdir(server.data_dir)
        server.pause()
        with pytest.raises(tenure.NotApplied):
            server.client(request_timeout=0.5).get("a")
    server.close()
    assert not os.path.exists(server.data_dir)
    host, port = server.endpoints[0].split(":")

    def is_closed() -> bool:
        with socket.socket() as probe:
            probe.settimeout(TIMEOUT)
            return probe.connect_ex((host, int(port))) != 0

    until(is_closed)


def test_a_missing_program_says_how_to_install_it(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.delenv("TENURED")
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(FileNotFoundError, match="cargo install --locked --path server.*TENURED"):
        TestServer()


@pytest.mark.parametrize("rest", ["exit 1", "echo ready; exec sleep 60", "printf '{'; exec sleep 60"])
def test_a_failed_start_reports_stderr(monkeypatch: pytest.MonkeyPatch, tmp_path: Path, rest: str) -> None:
    program = tmp_path / "tenured"
    program.write_text(f"#!/bin/sh\necho disk full in $$ >&2\n{rest}\n")
    program.chmod(0o755)
    monkeypatch.setenv("TENURED", str(program))
    with pytest.raises(RuntimeError, match="disk full") as failure:
        TestServer(start_timeout=5)
    with pytest.raises(ProcessLookupError):
        os.kill(int(str(failure.value).split()[-1]), 0)
