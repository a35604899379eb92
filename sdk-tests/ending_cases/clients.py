"""The columns of the table: the programs that hold leases."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import NamedTuple

from cluster import BIN_DIR
from election_matrix.apps import DEFAULT_DURATION_MS
from election_matrix.clients import PREVIOUS_SDKS, SDKS, build

TENURE = str(BIN_DIR / "tenure")
CLIENTS = ("cli", *SDKS, "python-asyncio", *PREVIOUS_SDKS, "http")
EXIT_CODE = 3


class Client(NamedTuple):
    """One of the `CLIENTS`. Except for the CLI, its program takes the arguments of an election app."""

    name: str
    program: list[str]

    @staticmethod
    def build(name: str, folder: Path) -> Client:
        if name == "cli":
            return Client(name, [TENURE])
        if name == "http":
            return Client(name, [sys.executable, "-IS", str(Path(__file__).with_name("http_app.py"))])
        return Client(name, build([name], folder)[0].command)

    @property
    def kind(self) -> str:
        """The name without its variant."""
        return self.name.partition("-")[0]

    @property
    def reports(self) -> bool:
        return self.name != "http"

    @property
    def port(self) -> str:
        """The port of a replica that the client connects to."""
        return "client" if self.name in ("cli", "rust") else "kube"

    def command(self, addresses: list[str], lease: str, mode: str, trigger: Path) -> list[str]:
        """`mode` is `none`, `panic` or `heartbeat`. The CLI's work fails only once `trigger` exists."""
        endpoints = ",".join(it if self.port == "client" else f"http://{it}" for it in addresses)
        if self.name != "cli":
            return [*self.program, endpoints, lease, "leader", str(DEFAULT_DURATION_MS), mode]
        failing = ["sh", "-c", f'until [ -e "$0" ]; do sleep 0.2; done; exit {EXIT_CODE}', str(trigger)]
        arguments = {
            "none": ["elect", lease, "--holder", "leader"],
            "panic": ["exec", lease, "--holder", "leader", "--", *failing],
            "heartbeat": ["heartbeat", lease, "--duration", f"{DEFAULT_DURATION_MS}ms"],
        }
        return [*self.program, "--endpoints", endpoints, *arguments[mode]]
