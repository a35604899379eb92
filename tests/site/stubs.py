"""Generates stubs with the commands of docs/grpc.md."""

import os
import re
import sys
from pathlib import Path

from places import DOCS, ROOT, output


def blocks(language: str) -> list[str]:
    """Returns the code blocks of the guide that are in this language."""
    return re.findall(rf"```{language}\n(.*?)```", (DOCS / "grpc.md").read_text(), re.DOTALL)


def generate(language: str, folder: Path) -> Path:
    """Returns the folder of the stubs. The packages that the guide installs with pip are here already."""
    [script] = (block for block in blocks("sh") if f"--{language}_out" in block)
    (folder / "proto").symlink_to(ROOT / "proto")
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    output("bash", "-ec", re.sub(r"pip install .*\n", "", script), cwd=folder, env={"PATH": path})
    return folder / "stubs"
