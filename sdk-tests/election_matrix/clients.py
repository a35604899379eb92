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
RELEASE = "0.1.4"
RELEASE_COMMITS = {
    "0.1.4": "63d6ffd743a5ac433b4d6978c10736b2e6686921",
    "0.1.5": "4de87a1b55435ae31b852d4ec98520aa9f823a11",
}
SDKS = ("rust", "python", "go", "js", "java")
CLIENTS = (*SDKS, "python-asyncio", "elect", "exec", "grpcio", *(f"{sdk}-{RELEASE}" for sdk in SDKS[1:]))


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

    @property
    def is_released(self) -> bool:
        return self.name.endswith(RELEASE)


def build_sdk(sdk: str, folder: Path, checkout: Path) -> dict[str, Path]:
    """Returns the applications of an SDK by their names."""
    if sdk == "rust":
        return {sdk: RUST_APP}
    if not folder.exists():
        _run(ROOT / "sdk" / sdk / "build-election-app.sh", folder, checkout.resolve())
    return {app.name.replace("election-app", sdk): app for app in sorted(folder.glob("election-app*"))}


def build(names: Iterable[str], folder: Path) -> list[Program]:
    """Returns the applications of these clients, and builds those that the folder lacks."""
    return [Program(name, list(map(str, _command(name, folder)))) for name in names]


def _command(name: str, folder: Path) -> list[str | Path]:
    sdk, _, variant = name.partition("-")
    if name in ("elect", "exec"):
        return [sys.executable, "-IS", HERE / "cli_app.py", BIN_DIR / "tenure", name]
    if name == "grpcio":
        return _grpcio(folder / name)
    if variant in RELEASE_COMMITS:
        return [build_sdk(sdk, folder / name, _release(folder / variant, RELEASE_COMMITS[variant]))[sdk]]
    return [build_sdk(sdk, folder / sdk, ROOT)[name]]


def _release(checkout: Path, commit: str) -> Path:
    if not checkout.exists():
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
    if subprocess.call(command, timeout=BUILD_TIMEOUT):
        sys.exit(f"this command has failed: {' '.join(map(str, command))}")
