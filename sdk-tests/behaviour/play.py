"""Plays the cases, and reports on them."""

from __future__ import annotations

import time
import traceback
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from waiting import WaitedInVain

from .checks import Failure
from .stage import Case, Stage
from .world import World

TRANSCRIPT_LINES = 12
TRANSCRIPT_COLUMNS = 400


@dataclass
class Outcome:
    """The result of one case with one SDK. `failure` is empty if it has passed."""

    sdk: str
    case: Case
    failure: str


def play_one(world: World, sdk: str, program: Path, case: Case, verbose: bool) -> Outcome:
    """Plays a case, and prints what its drivers have said if it fails."""
    began, failure = time.monotonic(), ""
    with ExitStack() as stack:
        stage = Stage(world, sdk, program, stack)
        try:
            case.play(stage, *case.arguments)
        except (Failure, WaitedInVain) as error:
            failure = str(error)
        except Exception:  # noqa: BLE001 - A fault of one scene must not take the table of the others with it.
            failure = traceback.format_exc()
    if failure or verbose:
        lines = [f"{sdk}, {case.scene}, {case}, {time.monotonic() - began:.1f} s: {failure or 'ok'}"]
        if failure:
            lines.insert(0, f"FAILED {sdk}::{case.scene}::{case}")
        for driver in stage.drivers:
            said = driver.transcript()
            said = said if verbose else [line[:TRANSCRIPT_COLUMNS] for line in said[-TRANSCRIPT_LINES:]]
            lines += [f"    {line}" for line in said]
        for command in stage.commands:
            lines += [f"    {line[:TRANSCRIPT_COLUMNS]}" for line in command.transcript()[-TRANSCRIPT_LINES:]]
        print("\n".join(lines) + "\n", flush=True)
    return Outcome(sdk, case, failure)


def play_all(folder: Path, programs: dict[str, Path], cases: Iterable[Case], jobs: int, verbose: bool) -> list[Outcome]:
    """Starts the replicas in an empty folder, and plays each case with each driver."""
    with ExitStack() as stack:
        world = World(folder, stack)
        pool = ThreadPoolExecutor(jobs)
        stack.callback(pool.shutdown, cancel_futures=True)
        plays = [(sdk, programs[sdk], case) for case in cases for sdk in programs if case.applies_to(sdk)]
        runs = [pool.submit(play_one, world, *play, verbose) for play in plays]
        return [run.result() for run in runs]


def table(sdks: list[str], scenes: list[str], outcomes: list[Outcome]) -> str:
    """Returns the table of scenes and SDKs. A cell without any case has a dash."""

    def cell(sdk: str, scene: str) -> str:
        failures = [outcome.failure for outcome in outcomes if (outcome.sdk, outcome.case.scene) == (sdk, scene)]
        return "FAILED" if any(failures) else "ok" if failures else "-"

    rows = [["scene", *sdks]] + [[scene, *(cell(sdk, scene) for sdk in sdks)] for scene in scenes]
    width = max(len(row[0]) for row in rows)
    return "\n".join("  ".join([row[0].ljust(width), *(text.ljust(6) for text in row[1:])]).rstrip() for row in rows)
