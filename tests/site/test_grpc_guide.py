"""The commands of docs/grpc.md print what the guide shows."""

import os
import re
import shutil
import signal
import subprocess
from contextlib import suppress
from pathlib import Path

from cluster import CALM, Cluster
from places import DOCS, output
from program import TIMEOUT
from secure import SecureCluster
from waiting import until

GUIDE = (DOCS / "grpc.md").read_text()
ADDRESS = "127.0.0.1:7400"
# A command goes on after a backslash or a pipe, and its output lasts until the next prompt.
COMMAND = re.compile(r"^\$ ((?:.*[\\|]\n)*.*)\n((?:(?!\$ |```).*\n)*)", re.MULTILINE)
TOKEN = re.compile(r'"token": ?"(\d+)"')
# Revisions, ids, times, addresses and fractions of seconds differ from run to run.
VARYING = re.compile(
    r'\d{16}|"[0-9a-f-]{36}"|"tenure\.dev/[^"]+"|"\d{4}-[^"]+Z"|"127\.[\d.:]+"|(?<="validFor":)"[^"]+"'
)


def shape(text: str) -> list[str]:
    return VARYING.sub("*", text).split()


def run_until(command: str, expected: str, log: Path) -> str:
    """Returns the output of a command, once it has ended or has printed all before the guide's ^C."""
    expected, is_endless, _ = expected.partition("^C")
    with log.open("w") as file:
        process = subprocess.Popen(["bash", "-c", command], stdout=file, stderr=file, start_new_session=True)

    def is_done() -> bool:
        return process.poll() is not None or bool(is_endless) and len(shape(log.read_text())) >= len(shape(expected))

    try:
        until(is_done, f"{command} has printed all", TIMEOUT)
    finally:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()
    printed = log.read_text()
    assert shape(printed)[: len(shape(expected)) if is_endless else None] == shape(expected), command
    return printed


def test_each_command_prints_what_the_guide_shows(tmp_path: Path) -> None:
    assert shutil.which("grpcurl"), "grpcurl is not on the PATH: `.ci/run site` installs it"
    commands = COMMAND.findall(GUIDE)
    assert len(commands) > 10
    with Cluster(CALM) as cluster:
        real = {ADDRESS: cluster.address(1, "client")}
        for command, expected in commands:
            for shown, value in real.items():
                command = command.replace(shown, value)
            printed = run_until(command, expected, tmp_path / "output")
            real |= zip(TOKEN.findall(expected), TOKEN.findall(printed), strict=True)


def test_a_secure_cluster_takes_the_certificate_and_the_bearer_token() -> None:
    [script] = re.findall(r"```bash\n(.*?)```", GUIDE, re.DOTALL)
    files = {"CA": "ca.pem", "CERT": "user-alice.pem", "KEY": "user-alice.key", "TOKEN_FILE": "token"}
    with SecureCluster() as cluster:
        env = {f"TENURE_{name}": str(cluster.secrets / file) for name, file in files.items()}
        printed = output("bash", "-ec", script.replace(ADDRESS, cluster.address(1, "client")), env=os.environ | env)
    assert "user:alice" in printed and "user:ci" in printed
