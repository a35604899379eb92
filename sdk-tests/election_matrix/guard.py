"""A real `tenure guard` for the applications of a test."""

from __future__ import annotations

import signal
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path

from cluster import BIN_DIR
from waiting import until

from .apps import PATIENCE, App

TENURE = str(BIN_DIR / "tenure")


class Guard:
    """A socket path, and the guard that listens on it once `start` is called. The stack kills the guard."""

    def __init__(self, folder: Path, stack: ExitStack, name: str = "guard") -> None:
        self.socket = folder / f"{name}.sock"
        # The environment of a guarded application.
        self.env = {"TENURE_GUARD": str(self.socket)}
        self._folder, self._stack, self._name = folder, stack, name
        self._runs: list[App] = []

    def start(self, connection: Mapping[str, str], options: Sequence[str] = (), wrapper: Sequence[str] = ()) -> Guard:
        """Returns when the guard has reached its cluster. `connection` has the endpoints and credentials."""
        name = f"{self._name}-{len(self._runs) + 1}"
        command = [*wrapper, TENURE, "guard", *options]
        self._runs.append(App(name, command, self._folder, env={**connection, **self.env}))
        self._stack.callback(self._runs[-1].kill)
        self.wait_for_message("connected to")
        return self

    def messages(self) -> str:
        """Returns what the guard has logged since its last start."""
        return self._runs[-1].errors.read_text() if self._runs else ""

    def wait_for_message(self, text: str) -> None:
        until(lambda: text in self.messages(), f"the guard logs {text!r}", PATIENCE)

    def freeze(self) -> None:
        self._runs[-1].freeze()

    def resume(self) -> None:
        self._runs[-1].send(signal.SIGCONT)

    def kill(self) -> None:
        self._runs[-1].kill()
