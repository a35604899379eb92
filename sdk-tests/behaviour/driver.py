"""The runner's side of the protocol of drivers, which README.md describes."""

from __future__ import annotations

import contextlib
import itertools
import json
import os
import queue
import subprocess
import threading
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from .checks import Failure, expect

Json = dict[str, Any]

# This is longer than any call of a scene may take, so it ends only a driver that hangs.
ANSWER_TIMEOUT = 75.0
MAX_LINES = 2000

# A driver computes most before its first answer. Few start at a time, so that a busy machine makes the run longer and
# does not starve the cases that measure a time.
_starting = threading.Semaphore(2)


class Driver:
    """The process of one driver. It records all that is said, for the checks and for the report of a failure."""

    def __init__(self, program: Path, env: Mapping[str, str]) -> None:
        inherited = {name: value for name, value in os.environ.items() if not name.startswith("TENURE_")}
        expect(os.access(program, os.X_OK), f"the build has left no program {program}")
        _starting.acquire()
        self._began = time.monotonic()
        self._lines: list[tuple[float, str, str]] = []
        self._answers: queue.SimpleQueue[str] = queue.SimpleQueue()
        self._process = subprocess.Popen(
            [program],
            env={**inherited, **env},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            encoding="utf-8",
            errors="replace",
        )
        self._readers = [threading.Thread(target=read, daemon=True) for read in (self._read_answers, self._read_log)]
        for reader in self._readers:
            reader.start()

    def _record(self, source: str, line: str) -> None:
        if len(self._lines) < MAX_LINES:
            self._lines.append((time.monotonic() - self._began, source, line.rstrip("\n")))

    def _read_answers(self) -> None:
        lines = iter(self._process.stdout or ())
        first = list(itertools.islice(lines, 1))
        _starting.release()
        for line in itertools.chain(first, lines):
            self._record("answer", line)
            self._answers.put(line)
        self._answers.put("")

    def _read_log(self) -> None:
        for line in self._process.stderr or ():
            self._record("stderr", line)

    def send(self, do: str, **fields: object) -> None:
        """Sends a command, and does not wait for its answer."""
        line = json.dumps({"do": do, **fields})
        self._record("command", line)
        try:
            print(line, file=self._process.stdin, flush=True)
        except BrokenPipeError:
            raise Failure("the driver has ended") from None

    def has_answered(self) -> bool:
        """Tells whether `answer` would return at once."""
        return not self._answers.empty()

    def answer(self, seconds: float = ANSWER_TIMEOUT) -> Json:
        """Waits for the next answer."""
        try:
            line = self._answers.get(timeout=seconds)
        except queue.Empty:
            raise Failure(f"no answer has come within {seconds:g} s") from None
        expect(line, "the driver has ended")
        try:
            return dict(json.loads(line))
        except (ValueError, TypeError):
            raise Failure(f"the driver has written a line that is no answer: {line!r}") from None

    def ask(self, do: str, **fields: object) -> Json:
        """Returns the answer to a command, be it a success or a failure."""
        self.send(do, **fields)
        return self.answer()

    def must(self, do: str, **fields: object) -> Json:
        """Returns the answer to a command that must succeed."""
        self.send(do, **fields)
        return self.success(do)

    def success(self, do: str) -> Json:
        """Waits for the answer to a command that was sent, and must succeed."""
        answer = self.answer()
        expect(answer["ok"], f"{do} has failed: {answer.get('error')}")
        return answer

    def must_fail(self, do: str, **fields: object) -> str:
        """Returns the error of a command that must fail."""
        answer = self.ask(do, **fields)
        expect(not answer["ok"], f"{do} has succeeded with {fields}")
        return str(answer["error"])

    def first_error(self, name: str, **client_options: object) -> str | None:
        """Connects and acquires. Returns the error of either, because SDKs check their options at different times."""
        answer = self.ask("connect", **client_options)
        if answer["ok"]:
            answer = self.ask("acquire", name=name)
        return None if answer["ok"] else str(answer["error"])

    def warnings(self) -> str:
        """Returns what the driver has written to stderr until now."""
        return "\n".join(line for _, source, line in self._lines if source == "stderr")

    def output(self) -> str:
        """Returns the warnings and the answers until now."""
        return "\n".join(line for _, source, line in self._lines if source != "command")

    def transcript(self) -> list[str]:
        """Returns all lines in both directions, with their times."""
        return [f"{at:5.1f} s {source:>7}: {line}" for at, source, line in self._lines]

    def wait_for_exit(self) -> None:
        """Waits until the driver has ended by itself."""
        try:
            self._process.wait(ANSWER_TIMEOUT)
        except subprocess.TimeoutExpired:
            raise Failure("the driver does not exit") from None

    def close(self) -> None:
        """Kills the driver, and reads the rest of its output."""
        self._process.kill()
        self._process.wait()
        for reader in self._readers:
            reader.join(ANSWER_TIMEOUT)
        for pipe in filter(None, (self._process.stdin, self._process.stdout, self._process.stderr)):
            with contextlib.suppress(BrokenPipeError):
                pipe.close()
