"""The traces of the renewal policy that all SDKs share."""

import json

import pytest
from support import SDK

from tenure._core.renewal_policy import (
    Failed,
    Load,
    Race,
    Schedule,
    Send,
    Wait,
    postponed,
    rejoin_delay,
    renewal_delay,
)

VECTORS = json.loads((SDK / "../../sdk-tests/renewals.json").read_text())


def in_millis(seconds):
    return int(seconds * 1000 + 0.5 + 1e-6)


class Client:
    """One client of a trace, and its present renewal."""

    def __init__(self):
        self.load = Load()

    def play(self, step):
        """Applies the event of a step, and returns the decisions that follow it."""
        now, event = step["at_ms"] / 1000, step["event"]
        if "endpoints" in step:
            self.endpoints = step["endpoints"].split()
        if event == "begin":
            self.schedule = Schedule(now, step["left_ms"] / 1000, step["interval_ms"] / 1000, self.load)
            # The open attempts are the times of their sending, by their numbers.
            self.race, self.end, self.open, self.attempts = Race(), step["end_ms"] / 1000, {}, 0
        elif event == "failure":
            how = Failed(step["connected"], step["retry_after_ms"] / 1000)
            self.race.failed(now, self.schedule, list(self.open).index(step["attempt"]), how, step["random"])
            del self.open[step["attempt"]]
        elif event == "response":
            self.load = Load.of_response(now, self.open[step["attempt"]], self.schedule, step["overloaded"])
            return {"light": self.load.is_light}
        else:
            assert event == "timer"
        sends = []
        while isinstance(decision := self.race.step(now, self.schedule, self.end, self.endpoints), Send):
            self.attempts += 1
            self.open[self.attempts] = now
            sends.append(decision.endpoint)
        if isinstance(decision, Wait):
            return {"send": " ".join(sends), "wake_ms": in_millis(decision.until)}
        return {"give_up": True}


@pytest.mark.parametrize("case", VECTORS["traces"], ids=lambda case: case["name"])
def test_decisions_are_those_of_the_traces(case):
    client = Client()
    for step in case["steps"]:
        assert client.play(step) == step["then"], step


@pytest.mark.parametrize("case", VECTORS["renewal_delays"])
def test_renewal_delays_are_those_of_the_vectors(case):
    delay = renewal_delay(case["interval_ms"] / 1000, case["granted_ms"] / 1000, case["jitter"], case["random"])
    assert in_millis(delay) == case["delay_ms"]


@pytest.mark.parametrize("case", VECTORS["postponements"])
def test_postponements_are_those_of_the_vectors(case):
    assert postponed(case["due_ms"], case["sent_ms"], case["end_ms"]) == case["then_ms"]


@pytest.mark.parametrize("case", VECTORS["rejoin_delays"])
def test_rejoin_delays_are_those_of_the_vectors(case):
    assert in_millis(rejoin_delay(case["duration_ms"] / 1000, case["failures"], case["random"])) == case["delay_ms"]
