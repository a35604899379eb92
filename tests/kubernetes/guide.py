"""Runs the commands of the guide as they are written."""

import re
from pathlib import Path

from machine import run

PAGE = Path(__file__).resolve().parents[2] / "docs/kubernetes-cluster.md"


class Guide:
    def __init__(self) -> None:
        self._blocks: dict[str, list[str]] = {}
        heading = ""
        for found in re.finditer(r"^```(\w+)\n(.*?)^```$|^#+ ([^\n]*)", PAGE.read_text(), re.MULTILINE | re.DOTALL):
            heading = found[3] or heading
            if found[1] == "sh":
                self._blocks.setdefault(heading, []).append(found[2])

    def follow(self, heading: str) -> str:
        """Runs the next block of commands below a heading, and returns its output."""
        assert self._blocks.get(heading), f"{PAGE.name} has no further commands below {heading!r}"
        return run("bash", "-euo", "pipefail", "-c", self._blocks[heading].pop(0))

    def left(self) -> list[str]:
        """Returns the blocks that have not run."""
        return [block for blocks in self._blocks.values() for block in blocks]
