"""The one way in which the tests in Python wait for something."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import FrameType
from typing import TypeVar

T = TypeVar("T")
# The seconds after which something that must happen has failed to. Only a test that fails waits so long.
PATIENCE = 120.0
MAX_STATE_LENGTH = 2000


class NotYet(Exception):
    """Tells `until` why a probe has no result yet. Every other exception ends the wait at once."""


class WaitedInVain(AssertionError):
    """Says what has not happened, and what the probe has seen at last."""


def until(probe: Callable[[], T | None], what: str = "", seconds: float = PATIENCE, pause: float = 0.1) -> T:
    """Returns the first true result of `probe`. `what` completes the words "waited until"."""
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        try:
            if result := probe():
                return result
        except NotYet:
            pass
        time.sleep(pause)

    # Most probes compare something and return only False, so the last attempt also notes what their calls return.
    try:
        with _results_of_calls(probe) as state:
            result = probe()
        if result:
            return result
        state.append(f"the probe has returned {result!r}")
    except NotYet as error:
        state.append(f"the probe has raised: {error}")
    lines = [f"waited in vain for {seconds:g} s until {what or 'the probe is true'}; at last", *state]
    raise WaitedInVain("\n    ".join(line[:MAX_STATE_LENGTH] for line in lines))


@contextmanager
def _results_of_calls(caller: Callable[[], object]) -> Iterator[list[str]]:
    """Yields a list that gets a line for each function of Python that `caller` calls in this thread."""
    lines: list[str] = []
    code = getattr(caller, "__code__", None)
    # The constants include the code of comprehensions.
    callers = (code, *code.co_consts) if code else ()

    def note(frame: FrameType, event: str, result: object) -> None:
        name = frame.f_code.co_name
        if event == "return" and frame.f_back and frame.f_back.f_code in callers and not name.startswith("<"):
            lines.append(f"{name} has returned {result!r}")

    former = sys.getprofile()
    sys.setprofile(note)
    try:
        yield lines
    finally:
        sys.setprofile(former)
