"""The form of facts, and the tools that all listings share.

A fact is one line of text that stays true when something is added. Where an addition breaks programs, as a new
required argument does, the fact is a closed set: its members may become fewer, but not more.
"""

import os
import subprocess
from collections.abc import Iterable
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
TARGET = (ROOT / (os.environ.get("CARGO_TARGET_DIR") or "target")).resolve()
BIN_DIR = Path(
    os.environ.get("TENURE_BIN_DIR") or Path(os.environ.get("CARGO_TARGET_DIR") or ROOT / "target") / "debug"
)
BIN_DIR = BIN_DIR.resolve()
# This many seconds stand for "never".
NEVER = 120
ONLY = " only: "


def closed(subject: str, members: Iterable[str]) -> str:
    """Returns the fact that a set has these members and no others."""
    return f"{subject}{ONLY}{{{', '.join(sorted(set(members)))}}}"


def broken(released: Iterable[str], present: set[str]) -> list[str]:
    """Returns the released facts that do not hold any more."""

    def members(text: str) -> set[str]:
        return set(text[1:-1].split(", ")) - {""}

    sets = dict(fact.split(ONLY, 1) for fact in present if ONLY in fact)

    def holds(fact: str) -> bool:
        subject, is_set, allowed = fact.partition(ONLY)
        return fact in present or bool(is_set and subject in sets and members(sets[subject]) <= members(allowed))

    return [fact for fact in released if not holds(fact)]


def output(*command: str | Path, cwd: Path = ROOT, env: dict[str, str] | None = None) -> str:
    """Returns what a command prints. The command must succeed."""
    done = subprocess.run(command, cwd=cwd, env={**os.environ, **(env or {})}, capture_output=True, text=True)
    if done.returncode != 0:
        raise RuntimeError(f"{' '.join(map(str, command[:6]))} has failed:\n{done.stdout}{done.stderr}")
    return done.stdout
