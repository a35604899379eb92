"""Commands and waits for scenes. Each has a time limit."""

import json
import os
import shlex
import signal
import subprocess
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryFile
from typing import TypeVar

from waiting import NotYet, until

T = TypeVar("T")
TIMEOUT = 120.0


class CommandFailed(NotYet, AssertionError):
    """A command exited with an error. This fails a scene, except in `within`, which tries again."""

    def __init__(self, line: str, code: int, output: str) -> None:
        super().__init__(f"`{line}` exited with {code}:\n{output}")
        self.code, self.output = code, output


class CommandTimedOut(NotYet, AssertionError):
    """A command was killed at its time limit."""


def command(*words: str | Path, stdin: str = "", cwd: Path | None = None, timeout: float = TIMEOUT) -> str:
    """Returns the stdout of a command that must succeed. Its background processes end with it."""
    line = shlex.join(map(str, words))
    # A background process, such as a port-forward, would keep pipes open.
    with TemporaryFile("w+", errors="replace") as out, TemporaryFile("w+", errors="replace") as err:
        child = subprocess.Popen(words, cwd=cwd, stdin=subprocess.PIPE, stdout=out, stderr=err, process_group=0)
        try:
            with suppress(subprocess.TimeoutExpired):
                child.communicate(stdin.encode(), timeout)
            code = child.returncode
        finally:
            with suppress(ProcessLookupError):
                os.killpg(child.pid, signal.SIGKILL)
            child.wait()
        out.seek(0)
        err.seek(0)
        if code is None:
            raise CommandTimedOut(f"`{line}` did not finish in {timeout:g} s:\n{out.read()}{err.read()}")
        if code != 0:
            raise CommandFailed(line, code, out.read() + err.read())
        return out.read()


def fails(action: Callable[[], object]) -> str:
    """Returns the stdout and stderr of a command that must exit with an error. A timeout does not count."""
    try:
        result = action()
    except CommandFailed as failure:
        return failure.output
    raise AssertionError(f"the command should have failed, but returned: {result}")


def within(seconds: float, probe: Callable[[], T | None], what: str) -> T:
    """Returns the first true result of `probe`, whose commands may fail. A running probe is not interrupted."""
    return until(probe, what, seconds, pause=1)


def create(*objects: object) -> None:
    """Creates Kubernetes objects."""
    items = {"apiVersion": "v1", "kind": "List", "items": objects}
    command("kubectl", "create", "--validate=false", "-f", "-", stdin=json.dumps(items))
