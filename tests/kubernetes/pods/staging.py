"""Copies programs and sources into the lab's home, because the lab's users may be unable to read the originals."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

from machine import run

from pods.layout import (
    BIN,
    CHART_PATH,
    PACKAGE,
    PREVIOUS,
    PREVIOUS_BIN,
    PREVIOUS_COMMIT,
    PROGRAMS,
    PROJECT,
    PROJECT_COPY,
)
from pods.sandbox import outside

TOOLS = "coredns etcd helm kubeadm kubectl kubelet kube-apiserver kube-controller-manager kube-proxy kube-scheduler"


def tools() -> None:
    for name in TOOLS.split():
        run("install", "-D", shutil.which(name) or sys.exit(f"{name} is not on the PATH"), outside(BIN / name))
    run("cc", "-static", "-Os", "-o", outside(BIN / "pause"), PACKAGE / "pause.c")


def checkout() -> None:
    """Updates the copy of all files that git does not ignore. Unchanged files stay, since scenes may be using them."""
    listed = run("git", "-C", PROJECT, "ls-files", "-z", "--cached", "--others", "--exclude-standard").split("\0")
    copies = {outside(PROJECT_COPY / name): PROJECT / name for name in listed if (PROJECT / name).is_file()}
    for copy in list(outside(PROJECT_COPY).rglob("*")):
        if copy not in copies and copy.is_file():
            copy.unlink()
    for copy, source in copies.items():
        content = source.read_bytes()
        if not copy.exists() or copy.read_bytes() != content:
            copy.parent.mkdir(parents=True, exist_ok=True)
            copy.unlink(missing_ok=True)
            copy.write_bytes(content)
        copy.chmod(0o755 if os.access(source, os.X_OK) else 0o644)


def current_programs() -> None:
    for name in PROGRAMS:
        _install(_built(name), BIN)


def previous_release() -> None:
    """Copies the chart and the programs of the previous release, which are built unless they are cached or given."""
    folder = Path(os.environ.get("TENURE_PREVIOUS_BIN_DIR") or _build_previous())
    for name in PROGRAMS:
        _install(folder / name, PREVIOUS_BIN)
    archive = outside(PREVIOUS / "chart.tar")
    run("git", "-C", PROJECT, "archive", "--output", archive, PREVIOUS_COMMIT, CHART_PATH)
    run("tar", "-C", archive.parent, "-xf", archive)


def _build_previous() -> Path:
    print(f"Building the programs of {PREVIOUS_COMMIT}, unless they are cached.")
    return Path(subprocess.check_output([_built("previous-release")], text=True, timeout=3600).strip()).parent


def _built(name: str) -> Path:
    program = Path(os.environ["TENURE_BIN_DIR"], name)
    if not program.exists():
        sys.exit(f"{program} does not exist: run `cargo build --workspace --bin {name}`, or set TENURE_BIN_DIR")
    return program


def _install(program: Path, folder: Path) -> None:
    run("install", "-D", "--strip", program, outside(folder / program.name))
