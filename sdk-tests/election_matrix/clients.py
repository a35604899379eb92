"""Builds the applications of the matrix."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

from cluster import BIN_DIR

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
RUST_APP = BIN_DIR / "examples/election-app"
BUILD_TIMEOUT = 600
SDKS = ("rust", "python", "go", "js", "java")
# The SDKs of the previous release, which must work with the replicas of this build.
PREVIOUS_SDKS = tuple(f"{sdk}-previous" for sdk in SDKS if sdk != "rust")
CLIENTS = (*SDKS, "python-asyncio", "elect", "exec", "grpcio", *PREVIOUS_SDKS)


class Program(NamedTuple):
    """The application of one of the `CLIENTS`."""

    name: str
    command: list[str]

    @property
    def speaks_grpc(self) -> bool:
        return self.name in ("rust", "elect", "exec", "grpcio")

    @property
    def can_observe(self) -> bool:
        return self.name not in ("exec", "grpcio")

    @property
    def registers_with_guard(self) -> bool:
        return self.name in (*SDKS, "python-asyncio", "elect")


def build_sdk(sdk: str, folder: Path, checkout: Path) -> dict[str, Path]:
    """Returns the applications of a checkout's SDK by their names."""
    if sdk == "rust":
        return {sdk: RUST_APP}
    if not folder.exists():
        _run(checkout.resolve() / "sdk" / sdk / "build-election-app.sh", folder)
    return {app.name.replace("election-app", sdk): app for app in sorted(folder.glob("election-app*"))}


def build(names: Iterable[str], folder: Path) -> list[Program]:
    """Returns the applications of these clients, and builds those that the folder lacks."""
    return [Program(name, list(map(str, _command(name, folder)))) for name in names]


def _command(name: str, folder: Path) -> list[str | Path]:
    sdk = name.partition("-")[0]
    if name in ("elect", "exec"):
        return [sys.executable, "-IS", HERE / "cli_app.py", BIN_DIR / "tenure", name]
    if name == "grpcio":
        return _grpcio(folder / name)
    if name in PREVIOUS_SDKS:
        return [build_sdk(sdk, folder / name, _previous_release(folder / "previous"))[sdk]]
    return [build_sdk(sdk, folder / sdk, ROOT)[name]]


def _previous_release(checkout: Path) -> Path:
    if not checkout.exists():
        commit = (ROOT / "tests/releases").read_text().splitlines()[-1].split()[0]
        _run("git", "-C", ROOT, "archive", "--output", f"{checkout}.tar", commit, "sdk")
        checkout.mkdir()
        _run("tar", "-xf", f"{checkout}.tar", "-C", checkout)
    return checkout


def _grpcio(folder: Path) -> list[str | Path]:
    python, protos = folder / "venv/bin/python", ROOT / "proto/proto"
    if not folder.exists():
        _run(sys.executable, "-m", "venv", folder / "venv")
        pip = [python, "-m", "pip", "--quiet", "--disable-pip-version-check"]
        _run(*pip, "install", "-c", ROOT / "tests/web/requirements.txt", "grpcio-tools", "googleapis-common-protos")
        outputs = f"--python_out={folder}", f"--grpc_python_out={folder}"
        _run(python, "-m", "grpc_tools.protoc", "-I", protos, *outputs, *protos.glob("tenure/v1/*.proto"))
    path = os.pathsep.join(map(str, [folder, ROOT / "docs/examples/grpcio"]))
    return ["env", f"PYTHONPATH={path}", "no_proxy=*", python, "-B", HERE / "grpcio_app.py"]


def _run(*command: str | Path) -> None:
    # The scripts of another checkout would download their toolchains again.
    env = {"CARGO_TARGET_DIR": str(ROOT / "target"), **os.environ}
    if subprocess.call(command, env=env, timeout=BUILD_TIMEOUT):
        sys.exit(f"this command has failed: {' '.join(map(str, command))}")
