#!/usr/bin/env python3
"""Ends leases in ten ways, with real processes of every client, and checks that `tenure why` explains each ending.

TENURE_BIN_DIR names the folder of tenured, tenure and examples/election-app; the default is target/debug. README.md
describes the cases.
"""

from __future__ import annotations

import argparse
import json
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

sys.dont_write_bytecode = True
from behaviour.checks import Failure  # noqa: E402
from cluster import BIN_DIR, CALM, ONE, Cluster  # noqa: E402
from election_matrix.clients import RUST_APP  # noqa: E402
from ending_cases.cases import CASES, Case  # noqa: E402
from ending_cases.cell import Cell  # noqa: E402
from ending_cases.clients import CLIENTS, TENURE, Client  # noqa: E402
from ending_cases.leases import Leases  # noqa: E402
from ending_cases.outage import MIN_LEASES_IN_GROUP, Outage  # noqa: E402
from waiting import NotYet, WaitedInVain  # noqa: E402

ERROR_LINES = 8
# The number of applications that start at a time. More would starve those that already hold leases.
STARTING = 6
FAILURES = (Failure, NotYet, WaitedInVain, OSError, subprocess.TimeoutExpired)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("cases", nargs="*", metavar="CASE", help=f"default: all of {', '.join(CASES)}")
    parser.add_argument("--client", action="append", choices=CLIENTS, help="may be repeated; default: all")
    parser.add_argument("--verbose", action="store_true", help="also print the explanations that pass")
    parser.add_argument("--apps", type=Path, metavar="DIR", help="keep the built applications here, and reuse them")
    args = parser.parse_args()
    for case in set(args.cases) - set(CASES):
        parser.error(f"there is no case {case!r}; choose from {', '.join(CASES)}")
    args.cases = [name for name in CASES if name in args.cases or not args.cases]
    args.client = list(dict.fromkeys(args.client or CLIENTS))
    for program in [BIN_DIR / "tenured", Path(TENURE), *([RUST_APP] if "rust" in args.client else [])]:
        if not program.is_file():
            parser.error(f"{program} is missing; run cargo build --bins --examples, or set TENURE_BIN_DIR")
    return args


def play(cells: dict[Cell, Case], outage: Outage) -> dict[Cell, str]:
    """Returns the failure of each cell that has one. No fault begins before all holders are running."""
    failures: dict[Cell, str] = {}

    def for_each(step: Callable[[Cell, Case], object], threads: int) -> None:
        def attempt(cell: Cell) -> None:
            try:
                step(cell, cells[cell])
            except FAILURES as error:
                failures[cell] = str(error)

        pool = ThreadPoolExecutor(threads)
        try:
            list(pool.map(attempt, [cell for cell in cells if cell not in failures]))
        finally:
            pool.shutdown(wait=False, cancel_futures=True)

    def begin(cell: Cell, case: Case) -> None:
        cell.begin(is_relayed=case.is_relayed)
        # The work of an application fails as soon as it leads.
        if case.mode == "panic":
            cell.add_standby()

    def settle(cell: Cell, case: Case) -> None:
        # Without a standby so far, a holder that was starved by the start of the others has recovered its lease.
        if case.mode != "panic":
            cell.await_renewal()
            if case.has_standby:
                cell.add_standby()

    def end(cell: Cell, case: Case) -> None:
        time.sleep(case.delay)
        case.play(cell, outage)

    for_each(begin, STARTING)
    for_each(settle, STARTING)
    for_each(end, len(cells))
    return failures


def describe(cell: Cell, failure: str | None) -> str:
    lines = [f"{'FAILED' if failure else 'ok'} {cell.name}", *cell.explanation.text.splitlines()]
    if failure:
        lines += [failure, json.dumps(cell.explanation.hold)]
        for app in cell.apps:
            lines += [f"{app.holder}: {line}" for line in app.errors.read_text().splitlines()[-ERROR_LINES:]]
    return "\n    ".join(lines) + "\n"


def check_history(cells: list[Cell], outage: Outage) -> bool:
    """Checks and prints what `tenure history` says about the cells of the outage, if there are enough of them."""
    reporting = sum(cell.client.reports for cell in cells)
    try:
        if reporting >= MIN_LEASES_IN_GROUP:
            print(f"\nok history: {outage.check_history([cell.name for cell in cells], reporting)}")
    except FAILURES as error:
        print(f"\nFAILED history: {error}")
        return False
    return True


def main() -> int:
    args = parse_arguments()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    # More than a hundred leaders run at once.
    os.environ["ELECTION_STEP_MS"] = "250"
    with ExitStack() as stack:
        folder = args.apps or Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="tenure-endings-")))
        folder.mkdir(parents=True, exist_ok=True)
        clients = [Client.build(name, folder.resolve()) for name in args.client]
        # Without identity leases, no SDK discovers a way around its relay.
        settings: dict[str, object] = {"server_identity": False}
        # A single replica cannot lose its quorum on a busy machine.
        clusters = {"main": Cluster(ONE, settings), "outage": Cluster(CALM, settings)}
        leases = {name: Leases(stack.enter_context(cluster)) for name, cluster in clusters.items()}
        grid = {
            (name, client.name): Cell(name, client, CASES[name].mode, leases[CASES[name].cluster], stack)
            for name in args.cases
            for client in clients
            if client.reports or CASES[name].mode != "heartbeat"
        }
        if not grid:
            sys.exit("none of these cases applies to these clients")
        outage = Outage(clusters["outage"])
        failures = play({cell: CASES[name] for (name, _), cell in grid.items()}, outage)
        for cell in grid.values():
            if args.verbose and cell not in failures:
                print(describe(cell, None))
        marks = {key: "FAILED" if cell in failures else "ok" for key, cell in grid.items()}
        rows = [["case", *args.client]]
        rows += [[name, *(marks.get((name, client), "-") for client in args.client)] for name in args.cases]
        widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
        for row in rows:
            print("  ".join(map(str.ljust, row, widths)).rstrip())
        is_history_right = check_history([cell for cell in grid.values() if cell.cluster is outage.cluster], outage)
        # A shortened log keeps only its end.
        for cell, failure in failures.items():
            print(f"\n{describe(cell, failure)}", end="")
    return int(bool(failures) or not is_history_right)


if __name__ == "__main__":
    sys.exit(main())
