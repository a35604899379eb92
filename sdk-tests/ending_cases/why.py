"""Runs `tenure why`, and checks what it says."""

from __future__ import annotations

import json
import os
import re
import subprocess
import threading
from typing import NamedTuple

from behaviour.checks import expect, expect_equal
from behaviour.driver import Json
from election_matrix.apps import PATIENCE

from .clients import TENURE

# These causes claim nothing about the holder. They also stand in until a report arrives.
VAGUE = ("RELEASED", "EXPIRED", "RECLAIMED")
# More commands at a time would starve the replicas and the holders.
_turns = threading.Semaphore(2)


def tenure(endpoints: str, *arguments: str) -> str:
    """Returns all that a command prints. It must succeed."""
    env = {name: value for name, value in os.environ.items() if not name.startswith("TENURE_")}
    command = [TENURE, "--endpoints", endpoints, *arguments]
    with _turns:
        done = subprocess.run(command, env=env, capture_output=True, text=True, timeout=PATIENCE, check=False)
    expect(done.returncode == 0, f"`tenure {' '.join(arguments)}` has failed: {done.stderr}")
    return done.stdout if "json" in arguments else done.stdout + done.stderr


def expect_seconds(duration: str | None, least: float, most: float, what: str) -> None:
    """Fails unless a duration of the JSON output is in this range."""
    is_in_range = duration and least <= float(duration.removesuffix("s")) <= most
    expect(is_in_range, f"{what} should be {least:.1f} to {most:.1f} s, and not {duration}")


class Explanation(NamedTuple):
    """The period that has ended, as JSON, and the printed sentences about it."""

    hold: Json
    text: str

    @staticmethod
    def read(endpoints: str, name: str) -> Explanation:
        document = json.loads(tenure(endpoints, "why", name, "-o", "json"))
        # The paragraph about other leases must not satisfy a check.
        return Explanation(document.get("hold", {}), tenure(endpoints, "why", name).split("\n\n")[0].strip())

    @property
    def ending(self) -> Json:
        return dict(self.hold.get("ending", {}))

    @property
    def report(self) -> Json:
        return dict(self.ending.get("report", {}))

    def expect_cause(self, cause: str) -> None:
        """Fails unless the cause is known, rather than inferred."""
        expect_equal((self.ending["cause"], self.ending["inferred"]), (cause, False), "the cause and `inferred`")

    def expect_honest(self, cause: str) -> None:
        """Fails unless the explanation names the true cause, or admits that it cannot tell."""
        if self.ending["cause"] != cause:
            expect(self.ending["cause"] in ("RELEASED", "EXPIRED"), f"the cause is {self.ending['cause']}, not {cause}")
            self.expect_text("cannot tell")
        elif self.ending["inferred"]:
            self.expect_text("probably")

    def expect_end_reason(self, reason: str) -> None:
        expect_equal(self.hold["endReason"], reason, "the end reason")

    def expect_text(self, pattern: str) -> None:
        expect(re.search(pattern, self.text), f"the text lacks /{pattern}/")

    def expect_gap(self, least: float, most: float, successor: str = "standby") -> None:
        """Checks the time without a holder and the next holder, in both forms."""
        gap = self.ending.get("withoutHolder")
        expect_seconds(gap, least, most, "the gap")
        expect_equal(self.ending.get("nextHolder"), successor, "the next holder")
        at_once = rf"The next \w+, {successor}, .* at once"
        self.expect_text(rf"{at_once}|{span(gap)}, until {successor} |back after {span(gap)}")


def span(duration: str | None) -> str:
    """Returns a pattern for a duration of the JSON output, as a sentence has it."""
    seconds, ms = divmod(round(float((duration or "0").removesuffix("s")) * 1000), 1000)
    return rf"\b{seconds} s" if seconds >= 10 else rf"\b{seconds}\.{ms // 100} s" if seconds else rf"\b{ms} ms"
