"""A running example, whose output goes to a file."""

import signal
import subprocess
from pathlib import Path

from waiting import until

TIMEOUT = 60


class Program:
    def __init__(self, command: list[str | Path], env: dict[str, str], log: Path) -> None:
        self.log = log
        with log.open("w") as file:
            # A shell ignores INT for what it runs in the background, and Python would inherit that.
            self.process = subprocess.Popen(["env", "--default-signal=INT", *command], env=env, stdout=file)

    def says(self, words: str, times: int = 1) -> None:
        until(lambda: self.log.read_text().count(words) >= times, f"it says {words!r}", TIMEOUT, pause=0.05)

    def ended(self) -> str:
        assert self.process.wait(TIMEOUT) == 0
        return self.log.read_text()

    def interrupt(self) -> None:
        self.process.send_signal(signal.SIGINT)
        self.ended()
