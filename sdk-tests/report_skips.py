"""A plugin of pytest that reports each skipped test through .ci/skip."""

import subprocess
from pathlib import Path

import pytest

SKIP = Path(__file__).resolve().parents[1] / ".ci/skip"


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    for report in terminalreporter.stats.get("skipped", []):
        subprocess.run([SKIP, "pytest", f"{report.nodeid}: {report.longrepr[-1]}"], check=True)
