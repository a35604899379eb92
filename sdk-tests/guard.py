#!/usr/bin/env python3
"""Checks with real processes of every SDK that `tenure guard` ends the leases of dead processes, and no others.

TENURE_BIN_DIR names the folder of tenured, tenure and examples/election-app; the default is target/debug. README.md
describes the cases.
"""

from __future__ import annotations

import argparse
import os
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

sys.dont_write_bytecode = True
from behaviour.checks import Failure  # noqa: E402
from cluster import BIN_DIR, CALM, ONE, Cluster  # noqa: E402
from election_matrix.clients import ROOT, RUST_APP, Program, build  # noqa: E402
from guard_cases.cases import CASES, CLIENTS  # noqa: E402
from guard_cases.kills import Series  # noqa: E402
from guard_cases.trial import Site, Trial  # noqa: E402
from waiting import WaitedInVain  # noqa: E402

KILLS = "kills"
NAMES = [*CASES, KILLS]
# The number of trials at a time. Most cases wait, whereas kills keep starting processes.
CONCURRENT_CASES, CONCURRENT_KILLS = 14, 5
# A KeyError means that a response lacks a field.
FAILURES = (Failure, WaitedInVain, KeyError, OSError, subprocess.TimeoutExpired)
# The mark of each case and client in the table.
Marks = dict[tuple[str, str], str]


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("cases", nargs="*", metavar="CASE", help=f"default: all of {', '.join(NAMES)}")
    parser.add_argument("--client", "--sdk", action="append", choices=CLIENTS, help="may be repeated; default: all")
    parser.add_argument("--kills", type=int, default=3, metavar="N", help="the kills for each client; default: 3")
    parser.add_argument("--verbose", action="store_true", help="also print the terms and messages of cases that pass")
    parser.add_argument("--apps", type=Path, metavar="DIR", help="keep the built applications here, and reuse them")
    args = parser.parse_args()
    for case in set(args.cases) - set(NAMES):
        parser.error(f"there is no case {case!r}; choose from {', '.join(NAMES)}")
    if args.kills < 1:
        parser.error("--kills must be 1 or more")
    args.client = list(dict.fromkeys(args.client or CLIENTS))
    args.cases = [name for name in NAMES if name in args.cases or not args.cases]
    if not any(name == KILLS or set(CASES[name].clients) & set(args.client) for name in args.cases):
        parser.error("none of these cases applies to these clients")
    for program in [BIN_DIR / "tenured", BIN_DIR / "tenure", *([RUST_APP] if "rust" in args.client else [])]:
        if not program.is_file():
            parser.error(f"{program} is missing; run cargo build --bins --examples, or set TENURE_BIN_DIR")
    return args


@contextmanager
def thread_pool(threads: int) -> Iterator[ThreadPoolExecutor]:
    """After an interrupt, the running trials finish and end their processes, and no other starts."""
    pool = ThreadPoolExecutor(threads)
    try:
        yield pool
    finally:
        pool.shutdown(cancel_futures=True)


class Suite:
    def __init__(self, sites: dict[str, Site], programs: list[Program], verbose: bool) -> None:
        self._sites, self._programs, self._verbose = sites, programs, verbose

    def run_cases(self, names: list[str]) -> Marks:
        cells = [(name, it) for name in names for it in self._programs if it.name in CASES[name].clients]
        with thread_pool(CONCURRENT_CASES) as pool:
            runs = {(name, program.name): pool.submit(self._run_case, name, program) for name, program in cells}
            return {cell: run.result() for cell, run in runs.items()}

    def _run_case(self, name: str, program: Program) -> str:
        case = CASES[name]
        if obstacle := case.obstacle():
            subprocess.run([ROOT / ".ci/skip", f"guard-{name}", obstacle], check=True)
            return "skipped"
        return "ok" if self._passes(f"{name}-{program.name}", program, case.site, case.play) else "FAILED"

    def run_kills(self, kills: int) -> Marks:
        return {(KILLS, program.name): self._run_series(program, kills) for program in self._programs}

    def _run_series(self, program: Program, kills: int) -> str:
        """Stops at the first failure, because each can take a minute."""
        began, failed = time.monotonic(), threading.Event()
        with ExitStack() as stack:
            series = Series(program.name, kills, self._sites["main"], stack)

            def play(number: int) -> None:
                name, election = f"{KILLS}-{program.name}-{number}", partial(series.play, number=number)
                if not failed.is_set() and not self._passes(name, program, "main", election):
                    failed.set()

            with thread_pool(CONCURRENT_KILLS) as pool:
                list(pool.map(play, range(series.elections)))
        print(f"{series.summary()}; {time.monotonic() - began:.0f} s", flush=True)
        return "FAILED" if failed.is_set() else "ok"

    def _passes(self, name: str, program: Program, site: str, play: Callable[[Trial], None]) -> bool:
        with ExitStack() as stack:
            trial, failures = Trial(name, program, self._sites, site, stack), []
            try:
                play(trial)
            except FAILURES as error:
                failures.append(f"{type(error).__name__}: {error}")
            if failures or self._verbose:
                lines = [f"{'FAILED' if failures else 'ok'} {name}", *failures, *trial.story()]
                print("\n    ".join(lines) + "\n", flush=True)
        return not failures


def main() -> int:
    args = parse_arguments()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with ExitStack() as stack:
        folder = args.apps or Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="tenure-apps-")))
        folder.mkdir(parents=True, exist_ok=True)
        programs = build(args.client, folder.resolve())
        sites = {"main": Site.plain(Cluster(CALM), stack), "second": Site.plain(Cluster(ONE), stack)}
        sites["secure"] = Site.secure(stack)
        suite = Suite(sites, programs, args.verbose)
        os.environ["ELECTION_STEP_MS"] = "50"
        marks = suite.run_cases([name for name in args.cases if name != KILLS])
        if KILLS in args.cases:
            # A handover takes milliseconds, so an overlap could hide between longer steps.
            os.environ["ELECTION_STEP_MS"] = "5"
            marks |= suite.run_kills(args.kills)
    rows = [["case", *args.client], *([it, *(marks.get((it, name), "-") for name in args.client)] for it in args.cases)]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    for row in rows:
        print("  ".join(map(str.ljust, row, widths)).rstrip())
    return int("FAILED" in marks.values())


if __name__ == "__main__":
    sys.exit(main())
