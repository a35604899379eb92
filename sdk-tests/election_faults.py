#!/usr/bin/env python3
"""Runs elections of every client over every route through faults of the cluster, and checks E1 to E3 and L1.

It needs root, cc, ip, ss and nft, and haproxy and nginx for their routes. TENURE_BIN_DIR names the folder of tenured,
tenure and examples/election-app; the default is target/debug. README.md describes the matrix.
"""

from __future__ import annotations

import argparse
import shutil
import sys
import time
from contextlib import ExitStack
from pathlib import Path

sys.dont_write_bytecode = True
from election_matrix import sandbox, test_checker  # noqa: E402
from election_matrix.checker import Violation  # noqa: E402
from election_matrix.clients import CLIENTS  # noqa: E402
from election_matrix.faults import FAULTS  # noqa: E402
from election_matrix.matrix import Matrix, Outcome  # noqa: E402
from election_matrix.testbed import ROUTES, Testbed  # noqa: E402
from election_matrix.timeline import SECOND  # noqa: E402


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("faults", nargs="*", metavar="FAULT", help=f"default: all of {', '.join(FAULTS)}")
    parser.add_argument("--client", action="append", choices=CLIENTS, help="may be repeated; default: all")
    parser.add_argument("--route", action="append", choices=ROUTES, help="may be repeated; default: all")
    parser.add_argument("--logs", type=Path, metavar="DIR", help="copy all logs here at the end")
    parser.add_argument("--guard", action="store_true", help="run every application with a real tenure guard")
    parser.add_argument("--verbose", action="store_true", help="also describe the elections that pass")
    sandbox.add_arguments(parser)
    args = parser.parse_args()
    for fault in set(args.faults) - set(FAULTS):
        parser.error(f"there is no fault {fault!r}; choose from {', '.join(FAULTS)}")
    args.client, args.route = list(dict.fromkeys(args.client or CLIENTS)), list(dict.fromkeys(args.route or ROUTES))
    return args


def describe(fault: str, outcome: Outcome, origin: int) -> str:
    lines = [f"{'FAILED' if outcome.failures else 'ok'} {fault}::{outcome.contest.name}"]
    for violation in outcome.failures:
        lines.append(f"{violation}, at {(violation.time - origin) / SECOND:.1f}" if violation.time else str(violation))
    return "\n    ".join([*lines, *outcome.contest.story(origin)])


def table(outcomes: list[Outcome], clients: list[str], routes: list[str]) -> str:
    def rules(violations: list[Violation]) -> str:
        return ",".join(sorted({it.rule.value.partition(":")[0] for it in violations}))

    def cell(client: str, route: str) -> str:
        own = [it for it in outcomes if (it.contest.program.name, it.contest.route) == (client, route)]
        return rules([failure for it in own for failure in it.failures]) or "ok"

    rows = [["", *routes], *([client, *(cell(client, route) for route in routes)] for client in clients)]
    return "\n".join("    " + "".join(text.ljust(17) for text in row).rstrip() for row in rows)


def main() -> int:
    args, failed = parse_arguments(), []
    programs = sandbox.enter(args, args.client)
    if not test_checker.passes():
        return 1
    with ExitStack() as stack:
        bed = Testbed(args.route, stack, has_guard=args.guard)
        if args.logs:
            no_logs = shutil.ignore_patterns("[123]", "volume", "*.sock", "*.so")
            stack.callback(shutil.copytree, bed.cluster.dir, args.logs, ignore=no_logs, dirs_exist_ok=True)
        matrix = Matrix(bed, programs, args.route)
        for name in args.faults or FAULTS:
            began = time.monotonic()
            outcomes = matrix.play(FAULTS[name])
            for outcome in outcomes:
                if outcome.failures or args.verbose:
                    print(describe(name, outcome, matrix.injected_at))
            if has_failed := any(outcome.failures for outcome in outcomes):
                failed.append(name)
            injected = time.strftime("%H:%M:%SZ", time.gmtime(matrix.injected_at / SECOND))
            print(f"{name} at {injected}: {'FAILED' if has_failed else 'ok'} in {time.monotonic() - began:.0f} s")
            if has_failed:
                print(table(outcomes, args.client, args.route))
            sys.stdout.flush()
    print(f"FAILED: {' '.join(failed)}" if failed else f"ok: {len(args.client)} clients over {', '.join(args.route)}")
    return int(bool(failed))


if __name__ == "__main__":
    sys.exit(main())
