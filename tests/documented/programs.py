"""Builds recorded programs with the current SDKs, and runs each against a replica of its own."""

import json
import os
import re
import shutil
import signal
import subprocess
from functools import cache
from pathlib import Path
from typing import NamedTuple

from cluster import ONE, Cluster
from common import ROOT, TIMEOUT, environment, run
from waiting import until

Command = list[str | Path]
CTRL_C = "Ctrl-C"
CRATES = {"anyhow", "axum", "rusqlite", "rustix", "tempfile", "tenure_client", "tokio", "tracing", "tracing_subscriber"}
GO_MODULE = f'module app\ngo 1.24\nrequire tenure.dev/sdk/go v0.0.0\nreplace tenure.dev/sdk/go => "{ROOT}/sdk/go"\n'


class Program(NamedTuple):
    """What a program does."""

    # It acquires this lease. At its end, it holds none.
    lease: str = ""
    says: str = ""
    # CTRL_C, or the arguments of a `tenure` command that makes it end. Other programs end by themselves.
    stop: str = ""
    # Code that stands for what the reader adds, such as starting a framework.
    ending: str = ""
    # Other recorded files that it needs.
    uses: tuple[str, ...] = ()


@cache
def rustc() -> Command:
    """Returns the compiler with the libraries that cargo has built."""
    messages = map(json.loads, Path(os.environ["TENURE_BUILD_MESSAGES"]).read_text().splitlines())
    artifacts = [message for message in messages if message["reason"] == "compiler-artifact"]
    folders = {Path(file).parent for artifact in artifacts for file in artifact["filenames"]}
    # A dependency of build scripts is compiled twice, and has more features for programs.
    libraries = {
        artifact["target"]["name"]: Path(artifact["filenames"][-1]).with_suffix(".rlib")
        for artifact in sorted(artifacts, key=lambda artifact: len(artifact["features"]))
        if artifact["target"]["name"] in CRATES
    }
    externs = [f"--extern={name}={file}" for name, file in libraries.items()]
    return ["rustc", "--edition=2024", "-Cstrip=debuginfo", *externs, *(f"-Ldependency={it}" for it in folders)]


def build(source: Path, work: Path) -> Command:
    """Returns the command that runs a program, or its tests. `work` has the files that it uses."""
    is_test = bool(re.search(r'#\[tokio::test\]|"testing"|def test_', source.read_text()))
    match source.suffix:
        case ".rs":
            # rustup finds the toolchain from the folder.
            run(ROOT, *rustc(), source, "-o", work / "app", *["--test"] * is_test)
            return [work / "app"]
        case ".go":
            (work / "go.mod").write_text(GO_MODULE)
            source.rename(work / ("app_test.go" if is_test else "app.go"))
            run(work, "go", *(["test", "-c"] if is_test else ["build"]), "-o", "app")
            return [work / "app"]
        case ".js":
            (work / "node_modules/@tenure").mkdir(parents=True)
            (work / "node_modules/@tenure/client").symlink_to(ROOT / "sdk/js")
            return ["node", source.rename(source.with_suffix(".mjs"))]
        case ".java":
            return ["java", "-XX:TieredStopAtLevel=1", source]
        case _:
            if "import grpc" in source.read_text():
                protos = ROOT / "proto/proto"
                options = [f"-I{protos}", "--python_out=.", "--grpc_python_out=.", protos / "tenure/v1/lease.proto"]
                run(work, "python", "-m", "grpc_tools.protoc", *options)
                # The stubs have the same package name as the installed SDK.
                (work / "tenure/__init__.py").touch()
            return ["pytest", source] if is_test else ["python", "-u", source]


def compiles(name: str, record: Path, work: Path) -> None:
    """Checks the types of code that cannot run by itself."""
    source = record / name
    match source.suffix:
        case ".rs":
            options = ["--test", "--emit=metadata", "--crate-name=fragment", "--out-dir", work]
            run(ROOT, *rustc(), source, *options, **{"CARGO_BIN_EXE_example-service": "unused"})
        case ".go":
            build(Path(shutil.copy(source, work)), work)
        case _:
            run(work, "mypy", "--check-untyped-defs", "--ignore-missing-imports", source)


def runs(name: str, program: Program, record: Path, work: Path) -> None:
    """Checks that a program does what it should, ends successfully, and leaves no lease held."""
    source, log = work / f"main{Path(name).suffix}", work / "log"
    source.write_text((record / name).read_text() + program.ending)
    for other in program.uses:
        shutil.copy(record / other, work)
    command = build(source, work)

    with Cluster(ONE) as cluster, log.open("w") as file:

        def leases() -> dict[str, str]:
            items = json.loads(run(work, "tenure", "list", "-A", "-o", "json", **cluster.env))["items"]
            items = [item for item in items if item["metadata"]["namespace"] != "tenure-system"]
            return {item["metadata"]["name"]: item["status"]["state"] for item in items}

        def has_worked() -> bool:
            return program.says in log.read_text() and (not program.lease or program.lease in leases())

        env = environment(work, LISTEN="127.0.0.1:0", TMPDIR=str(work), **cluster.env)
        # A shell ignores INT for what it runs in the background, and Python would inherit that.
        command = ["env", "--default-signal=INT", *command]
        process = subprocess.Popen(command, cwd=work, env=env, stdout=file, stderr=file)
        try:
            if program.stop:
                until(lambda: process.poll() is not None or has_worked(), f"{name} works", TIMEOUT, pause=0.2)
                assert process.poll() is None, "the program has ended early"
            if program.stop == CTRL_C:
                process.send_signal(signal.SIGINT)
            elif program.stop:
                run(work, "tenure", *program.stop.split(), **cluster.env)
            assert process.wait(TIMEOUT) == (130 if program.stop == CTRL_C and name.endswith(".java") else 0)
            assert has_worked(), f"{program} does not describe a run that leaves {leases()}"
            assert "HELD" not in leases().values()
        finally:
            process.kill()
            process.wait()
            print(log.read_text())
