"""Runs programs for the checks."""

import os
import subprocess
import sys
from pathlib import Path

from cluster import BIN_DIR

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
TIMEOUT = 120
# Documented commands name fixed ports and other hosts, and kill processes by name. With this prefix they reach nothing
# but each other.
ISOLATED = ["unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc", "--map-root-user"]


def environment(work: Path, **more: str) -> dict[str, str]:
    """Returns an environment with the programs of this build, and without the caller's settings for Tenure."""
    kept = {name: value for name, value in os.environ.items() if not name.startswith("TENURE_")}
    path = f"{BIN_DIR}:{Path(sys.executable).parent}:{os.environ['PATH']}:/usr/sbin"
    own = {"PATH": path, "TENURED": str(BIN_DIR / "tenured"), "XDG_CONFIG_HOME": str(work)}
    return kept | own | more


def attempt(work: Path, *command: str | Path, **env: str) -> tuple[int, str]:
    """Runs a command in a folder, and returns its exit code and all that it has printed."""
    pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    done = subprocess.run(command, cwd=work, env=environment(work, **env), text=True, timeout=600, check=False, **pipes)
    return done.returncode, done.stdout


def run(work: Path, *command: str | Path, **env: str) -> str:
    """Returns the output of a command that must succeed."""
    code, output = attempt(work, *command, **env)
    assert code == 0, f"{' '.join(map(str, command))[:200]} exits with {code}:\n{output}"
    return output
