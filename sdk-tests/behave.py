#!/usr/bin/env python3
"""Puts the SDKs through the same scenes with real replicas, and prints the table of the results.

It needs a built tenured, openssl, ip, and the right to make namespaces. TENURE_BIN_DIR names the folder of tenured;
the default is target/debug. README.md describes the scenes and the drivers.
"""

from __future__ import annotations

import argparse
import os
import resource
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

sys.dont_write_bytecode = True
import behaviour.scenes  # noqa: E402, F401 - The import registers the scenes.
from behaviour.play import play_all, table  # noqa: E402
from behaviour.stage import CASES  # noqa: E402
from cluster import BIN_DIR  # noqa: E402

ROOT = Path(__file__).resolve().parents[1]
FOLDERS = {"rust": "client", "python": "sdk/python", "go": "sdk/go", "js": "sdk/js", "java": "sdk/java"}
SCENES = list(dict.fromkeys(case.scene for case in CASES))
# The scenes get a network with nothing but loopback, and mounts and processes of their own. All end with the run.
APART = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("scenes", nargs="*", metavar="SCENE", help=f"default: all, which are {', '.join(SCENES)}")
    parser.add_argument("--sdk", action="append", choices=FOLDERS, help="may be repeated; default: all")
    parser.add_argument("--checkout", type=Path, metavar="DIR", help="take the SDKs from another checkout")
    parser.add_argument("--jobs", type=int, default=16, help="the number of cases at a time; default: 16")
    parser.add_argument("--verbose", action="store_true", help="print all that the drivers say")
    # The run in the namespaces gets the folder of the drivers here.
    parser.add_argument("--inside", type=Path, help=argparse.SUPPRESS)
    args = parser.parse_args()
    for scene in set(args.scenes) - set(SCENES):
        parser.error(f"there is no scene {scene!r}; choose from {', '.join(SCENES)}")
    if args.jobs < 1:
        parser.error("--jobs must be 1 or more")
    if args.checkout and not (args.checkout / "sdk").is_dir():
        parser.error(f"--checkout {args.checkout} has no folder sdk; name the root of a checkout")
    if args.checkout and "rust" in (args.sdk or []):
        parser.error("cargo builds the Rust driver, so --checkout cannot choose its SDK; leave out --sdk rust")
    if not (BIN_DIR / "tenured").is_file():
        parser.error(f"{BIN_DIR} has no tenured; run cargo build --bins --examples, or set TENURE_BIN_DIR")
    args.sdk = list(dict.fromkeys(args.sdk or (sdk for sdk in FOLDERS if sdk != "rust" or not args.checkout)))
    args.scenes = [scene for scene in SCENES if scene in args.scenes or not args.scenes]
    return args


def build_and_enter(args: argparse.Namespace) -> int:
    """Builds the drivers, which may need the network, and then runs this program again in namespaces."""
    apart = APART if os.geteuid() == 0 else [*APART, "--map-root-user"]
    if subprocess.call([*apart, "true"]) != 0:
        return subprocess.call([ROOT / ".ci/skip", "sdks", "it needs the right to make namespaces"])
    # The first process of a namespace ignores SIGTERM. At an exception, `call` kills unshare, which ends all within.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with tempfile.TemporaryDirectory(prefix="tenure-drivers-") as drivers:
        for sdk in args.sdk:
            script = ROOT / FOLDERS[sdk] / "build-driver.sh"
            if subprocess.call([script, f"{drivers}/{sdk}", *([args.checkout.resolve()] if args.checkout else [])]):
                print(f"{script} has failed", file=sys.stderr)
                return 1
        return subprocess.call([*apart, sys.executable, __file__, "--inside", drivers, *sys.argv[1:]])


def play(args: argparse.Namespace) -> int:
    # The name server replaces files of /etc, which must never happen to the machine itself.
    if os.getpid() != 1:
        sys.exit("--inside is only for the run that behave.py starts in namespaces; leave it out")
    subprocess.run(["ip", "link", "set", "lo", "up"], env={"PATH": os.environ["PATH"] + ":/usr/sbin"}, check=True)
    # The relays of a crowd of clients need more descriptors than the usual soft limit.
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    programs = {sdk: args.inside / sdk / "driver" for sdk in args.sdk}
    # In memory, no replica waits for a busy disk, and no file outlasts the run.
    folder = args.inside / "run"
    folder.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "tmpfs", folder], check=True)
    tempfile.tempdir = str(folder)
    cases = [case for case in CASES if case.scene in args.scenes]
    outcomes = play_all(folder, programs, cases, args.jobs, args.verbose)
    print(table(args.sdk, args.scenes, outcomes))
    return int(any(outcome.failure for outcome in outcomes))


if __name__ == "__main__":
    arguments = parse_arguments()
    sys.exit(play(arguments) if arguments.inside else build_and_enter(arguments))
