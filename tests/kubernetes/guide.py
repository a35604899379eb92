"""Runs the commands of a page of the manual as they are written."""

import re
from pathlib import Path

from machine import run

PAGE = Path(__file__).resolve().parents[2] / "docs/kubernetes-cluster.md"


class Guide:
    def __init__(self, page: Path = PAGE, languages: tuple[str, ...] = ("sh",)) -> None:
        self._page = page
        self._blocks: dict[str, list[str]] = {}
        heading = ""
        for found in re.finditer(r"^```(\w+)\n(.*?)^```$|^#+ ([^\n]*)", page.read_text(), re.MULTILINE | re.DOTALL):
            heading = found[3] or heading
            if found[1] in languages:
                self._blocks.setdefault(heading, []).append(found[2])

    def take(self, heading: str, count: int | None = 1) -> str:
        """Returns the next blocks below a heading as one script, and counts them as run. None takes all."""
        blocks = self._blocks.get(heading, [])
        assert len(blocks) >= (count or 1), f"{self._page.name} has no further commands below {heading!r}"
        return "".join(blocks.pop(0) for _ in blocks[:count])

    def follow(self, heading: str) -> str:
        """Runs the next block of commands below a heading, and returns its output."""
        return run("bash", "-euo", "pipefail", "-c", self.take(heading))

    def left(self) -> list[str]:
        """Returns the blocks that have not run."""
        return [block for blocks in self._blocks.values() for block in blocks]
