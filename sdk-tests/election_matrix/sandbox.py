"""Moves a run into namespaces of its own, so that its firewall rules, files and processes end with it."""

from __future__ import annotations

import argparse
import os
import resource
import signal
import socket
import subprocess
import sys
import tempfile
from pathlib import Path

from cluster import BIN_DIR

from .clients import ROOT, RUST_APP, Program, build

UNSHARE = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--apps", type=Path, metavar="DIR", help="keep the built applications here, and reuse them")
    parser.add_argument("--inside", action="store_true", help=argparse.SUPPRESS)


def enter(args: argparse.Namespace, clients: list[str]) -> list[Program]:
    """Builds the applications, and runs this program again in the namespaces. Returns only there."""
    os.environ["PATH"] += ":/usr/sbin"
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    if not args.inside:
        sys.exit(_build_and_restart(args.apps, clients))
    if os.getpid() != 1 or any(name != "lo" and _is_up(name) for _, name in socket.if_nameindex()):
        sys.exit("--inside is only for the run that this program starts in namespaces; leave it out")
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    # In memory, neither a replica nor a log waits for a busy disk.
    folder = args.apps / "run"
    folder.mkdir(exist_ok=True)
    subprocess.run(["mount", "-t", "tmpfs", "tmpfs", folder], check=True)
    tempfile.tempdir = str(folder)
    return build(clients, args.apps)


def _is_up(interface: str) -> bool:
    return bool(subprocess.check_output(["ip", "link", "show", "up", "dev", interface]))


def _build_and_restart(apps: Path | None, clients: list[str]) -> int:
    for program in [BIN_DIR / "tenured", BIN_DIR / "tenure", *([RUST_APP] if "rust" in clients else [])]:
        if not program.is_file():
            sys.exit(f"{program} is missing; run cargo build --bins --examples, or set TENURE_BIN_DIR")
    if subprocess.call([*UNSHARE, "true"]):
        return subprocess.call([ROOT / ".ci/skip", "election-faults", "it needs root, to make namespaces"])
    with tempfile.TemporaryDirectory(prefix="tenure-apps-") as temporary:
        folder = Path(apps or temporary).resolve()
        folder.mkdir(parents=True, exist_ok=True)
        build(clients, folder)
        return subprocess.call([*UNSHARE, sys.executable, *sys.argv, "--inside", "--apps", folder])
