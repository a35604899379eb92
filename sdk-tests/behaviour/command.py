"""A process of the program `tenure`."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Sequence
from pathlib import Path

from cluster import BIN_DIR


class Command:
    """A command of `tenure`, whose output goes to a file."""

    def __init__(self, endpoints: list[str], arguments: Sequence[str], log: Path) -> None:
        inherited = {name: value for name, value in os.environ.items() if not name.startswith("TENURE_")}
        # The contexts of the user must not count.
        home = {"HOME": str(log.parent), "XDG_CONFIG_HOME": str(log.parent)}
        self._log = log
        with log.open("w") as output:
            self._process = subprocess.Popen(
                [BIN_DIR / "tenure", *arguments],
                env={**inherited, **home, "TENURE_ENDPOINTS": ",".join(endpoints)},
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
            )

    def transcript(self) -> list[str]:
        """Returns the lines that the command has written."""
        return self._log.read_text(errors="replace").splitlines()

    def close(self) -> None:
        """Kills the process, with which its work ends."""
        self._process.kill()
        self._process.wait()
