"""A Unix socket server that records what the SDK tells `tenure guard`."""

from __future__ import annotations

import json
import os
import socket
import threading
from contextlib import suppress
from typing import Any

from support import until


class MockGuard:
    """Answers each hello with `answer`. A frozen one accepts no connection, and so reads nothing."""

    def __init__(self, path: str, answer: bytes = b'{"guarded":true}\n', *, frozen: bool = False) -> None:
        self.path, self._answer = path, answer
        self.lines: list[dict[str, Any]] = []
        self.connections: list[socket.socket] = []
        self.ended: list[socket.socket] = []
        self._listener = socket.socket(socket.AF_UNIX)
        self._listener.bind(path)
        self._listener.listen(0 if frozen else 16)
        if not frozen:
            self.thaw()

    def thaw(self) -> None:
        threading.Thread(target=self._accept, daemon=True).start()

    def having(self, key: str) -> list[dict[str, Any]]:
        return [line for line in self.lines.copy() if key in line]

    def open_ids(self) -> set[str]:
        return {line["add"] for line in self.having("add")} - {line["drop"] for line in self.having("drop")}

    def await_drops(self, count: int) -> None:
        """Waits until this many requests have been added and dropped, each once."""
        until(lambda: len(self.having("drop")) >= count and not self.open_ids())
        assert len(self.having("add")) == len(self.having("drop")) == count

    def close(self) -> None:
        with suppress(FileNotFoundError):
            os.unlink(self.path)
        for each in self._listener, *self.connections:
            with each, suppress(OSError):
                each.shutdown(socket.SHUT_RDWR)

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                self.connections.append(self._listener.accept()[0])
                threading.Thread(target=self._serve, args=(self.connections[-1],), daemon=True).start()

    def _serve(self, connection: socket.socket) -> None:
        with suppress(OSError, ValueError), connection.makefile("rb") as stream:
            for line in stream:
                if "v" in (message := json.loads(line)):
                    connection.sendall(self._answer)
                self.lines.append(message)
        self.ended.append(connection)
