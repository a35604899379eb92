#!/usr/bin/env python3
"""Runs a small application of each SDK through faults, and checks that at most one leader works at a time.

TENURE_BIN_DIR names the folder of tenured, tenure and examples/election-app; the default is target/debug. README.md
describes the scenarios and the applications.
"""

from __future__ import annotations

import argparse
import resource
import signal
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

sys.dont_write_bytecode = True
from behaviour.checks import Failure  # noqa: E402
from behaviour.world import Replica  # noqa: E402
from cluster import BIN_DIR, CALM, Cluster  # noqa: E402
from election_matrix import test_checker  # noqa: E402
from election_matrix.apps import Client, Election  # noqa: E402
from election_matrix.checker import Rule, check  # noqa: E402
from election_matrix.clients import ROOT, RUST_APP, SDKS, Program, build, build_sdk  # noqa: E402
from election_matrix.guard import Guard  # noqa: E402
from election_matrix.scenarios import SCENARIOS  # noqa: E402
from waiting import WaitedInVain  # noqa: E402

ERROR_LINES = 12
CLIENTS = (*SDKS, "exec")


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("scenarios", nargs="*", metavar="SCENARIO", help=f"default: all of {', '.join(SCENARIOS)}")
    parser.add_argument("--sdk", action="append", choices=CLIENTS, help="may be repeated; default: all")
    parser.add_argument("--checkout", type=Path, metavar="DIR", help="take the SDKs from another checkout")
    parser.add_argument("--jobs", type=int, default=12, help="the number of elections at a time; default: 12")
    parser.add_argument("--guard", action="store_true", help="run every application with a real tenure guard")
    parser.add_argument("--verbose", action="store_true", help="also print the terms of elections that pass")
    parser.add_argument("--apps", type=Path, metavar="DIR", help="keep the built applications here, and reuse them")
    parser.add_argument("--tenured", type=Path, default=BIN_DIR / "tenured", help="run the replicas with this program")
    args = parser.parse_args()
    for scenario in set(args.scenarios) - set(SCENARIOS):
        parser.error(f"there is no scenario {scenario!r}; choose from {', '.join(SCENARIOS)}")
    if args.jobs < 1:
        parser.error("--jobs must be 1 or more")
    if args.checkout and not (args.checkout / "sdk").is_dir():
        parser.error(f"--checkout {args.checkout} has no folder sdk; name the root of a checkout")
    if args.checkout and "rust" in (args.sdk or []):
        parser.error("cargo builds the Rust application, so --checkout cannot choose its SDK; leave out --sdk rust")
    args.sdk = list(dict.fromkeys(args.sdk or ([it for it in SDKS if it != "rust"] if args.checkout else CLIENTS)))
    args.scenarios = [name for name in SCENARIOS if name in args.scenarios or not args.scenarios]
    if not any(SCENARIOS[name].applies_to(sdk) for name in args.scenarios for sdk in args.sdk):
        parser.error("none of these scenarios applies to these SDKs")
    programs = [args.tenured, *([BIN_DIR / "tenure"] if args.guard or "exec" in args.sdk else [])]
    for program in [*programs, *([RUST_APP] if "rust" in args.sdk else [])]:
        if not program.is_file():
            parser.error(f"{program} is missing; run cargo build --bins --examples, or set TENURE_BIN_DIR")
    return args


def play(name: str, client: Client, cluster: Cluster, verbose: bool) -> str:
    """Plays one cell, prints why it has failed, and returns its text for the table."""
    scenario, folder, failures = SCENARIOS[name], cluster.dir / f"{name}-{client.name}", []
    if not scenario.applies_to(client.name):
        return "-"
    folder.mkdir()
    with ExitStack() as stack:
        election = Election(client, Replica(cluster.host, cluster.first_port), folder, stack)
        try:
            scenario.play(election)
        except (Failure, WaitedInVain, OSError) as error:
            failures.append(str(error))
    violations = check({app.holder: app.log.read_text() for app in election.apps})
    expected = [it for it in violations if scenario.must_overlap and it.rule is Rule.OVERLAP]
    failures += [str(it) for it in violations if it not in expected]
    if scenario.must_overlap and not expected:
        failures.append("the checker has seen no overlap in the control case")
    if failures or verbose:
        lines = [f"{'FAILED' if failures else 'ok'} {client.name}::{name}", *failures, *map(str, expected)]
        for app in election.apps:
            lines += map(str, app.terms())
            lines += [f"{app.holder}: {line}" for line in app.errors.read_text().splitlines()[-ERROR_LINES:]]
        print("\n    ".join(lines) + "\n", flush=True)
    return "FAILED" if failures else "ok"


def main() -> int:
    args = parse_arguments()
    if not test_checker.passes():
        return 1
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    # Some applications die of a full heap.
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    with ExitStack() as stack:
        folder = args.apps or Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="tenure-elections-")))
        built = [build_sdk(sdk, folder / sdk, args.checkout or ROOT) for sdk in args.sdk if sdk in SDKS]
        apps = [Program(name, [str(path)]) for paths in built for name, path in paths.items()]
        apps += build(set(args.sdk) - set(SDKS), folder)
        cluster = stack.enter_context(Cluster(CALM, program=args.tenured.resolve()))
        grpc, http = cluster.env["TENURE_ENDPOINTS"], cluster.env["TENURE_URLS"]
        guard = Guard(cluster.dir, stack).start(cluster.env).env if args.guard else None
        clients = [Client(app.name, app.command, grpc if app.speaks_grpc else http, guard) for app in apps]
        pool = ThreadPoolExecutor(args.jobs)
        stack.callback(pool.shutdown, cancel_futures=True)
        runs = {name: [pool.submit(play, name, it, cluster, args.verbose) for it in clients] for name in args.scenarios}
        rows = [["scenario", *(client.name for client in clients)]]
        rows += [[name, *(cell.result() for cell in cells)] for name, cells in runs.items()]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    for row in rows:
        print("  ".join(map(str.ljust, row, widths)).rstrip())
    return int(any("FAILED" in row for row in rows))


if __name__ == "__main__":
    sys.exit(main())
