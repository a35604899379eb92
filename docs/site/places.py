"""The folders of the site, and the way in which its tools are run."""

import os
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
DOCS = ROOT / "docs"
TARGET = ROOT / os.environ.get("CARGO_TARGET_DIR", "target")
BIN_DIR = ROOT / os.environ.get("TENURE_BIN_DIR", TARGET / "debug")
WORK = TARGET / "site"
PAGES = WORK / "pages"
HTML = WORK / "html"


def output(*command: str | Path, cwd: Path = ROOT, env: dict[str, str] | None = None) -> str:
    """Returns what a command prints. Its failure ends the build."""
    try:
        done = subprocess.run(command, cwd=cwd, env=env, stdout=subprocess.PIPE, text=True, timeout=3600, check=False)
    except OSError as error:
        sys.exit(f"{command[0]} cannot be run ({error.strerror}): build or install it")
    if done.returncode:
        sys.exit(f"{done.stdout}`{' '.join(map(str, command))}` has failed")
    return done.stdout
