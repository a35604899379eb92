"""Commands, processes and pages, for everything that lab.sh runs."""

import os
import re
import signal
import subprocess
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Any

import psutil

ROOT = Path(__file__).resolve().parents[2]
FILES = Path("/run/lab/tmp")
AS_POSTGRES = ("setpriv", "--reuid", "postgres", "--regid", "postgres", "--init-groups")
assert FILES.is_dir(), "this changes the network, so run it through tests/postgresql/test.sh"


def attempt(*command: str | Path, **options: Any) -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, capture_output=True, text=True, timeout=400, check=False, **options)


def run(*command: str | Path, **options: Any) -> str:
    """Returns the output of a command, which must succeed."""
    done = attempt(*command, **options)
    assert done.returncode == 0, f"{command} has failed:\n{done.stdout}{done.stderr}"
    return done.stdout


def start(log: str, *command: str | Path, **options: Any) -> subprocess.Popen[str]:
    """Starts a command, whose output is added to the log of that name."""
    with open(FILES / f"{log}.log", "a") as file:
        return subprocess.Popen(command, stdout=file, stderr=file, text=True, **{"cwd": FILES, **options})


def log_of(name: str) -> str:
    return (FILES / f"{name}.log").read_text()


def send(pids: Iterable[int], which: signal.Signals) -> None:
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, which)


def family(process: subprocess.Popen[str]) -> list[int]:
    """Returns a process and all its descendants."""
    return [process.pid, *(child.pid for child in psutil.Process(process.pid).children(recursive=True))]


def blocks(page: str, language: str) -> list[str]:
    """Returns the blocks of code in a page of the manual."""
    return re.findall(rf"(?ms)^```{language}\n(.*?)^```$", (ROOT / "docs" / page).read_text())
