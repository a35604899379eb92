"""The time of a holder, on clocks that are slewed and suspended."""

import importlib.util
import itertools
import json
import time
from types import SimpleNamespace

import pytest
from support import SDK

CASES = json.loads((SDK / "../../sdk-tests/clocks.json").read_text())["cases"]


def clock_on(read):
    """Returns a copy of the module that reads other clocks, so that no other test sees them."""
    spec = importlib.util.find_spec("tenure._core.clock")
    clock = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(clock)
    clock.time = SimpleNamespace(clock_gettime_ns=read)
    return clock


@pytest.mark.parametrize("case", CASES, ids=lambda case: case["name"])
def test_the_time_is_that_of_the_vectors(case):
    readings = {time.CLOCK_BOOTTIME: 1 << 50, time.CLOCK_MONOTONIC_RAW: 1 << 40}
    clock = clock_on(readings.get)

    def after(steps):
        for step in steps:
            readings[time.CLOCK_BOOTTIME] += step["counting_ms"] * 10**6
            readings[time.CLOCK_MONOTONIC_RAW] += step["awake_ms"] * 10**6
            clock.now()
        return clock.now()

    clock.now()
    deadline = after(case["before"]).plus(15)
    assert after(case["after"]).until(deadline) == 15 - case["elapsed_ms"] / 1e3


def test_pauses_between_the_two_clocks_count_once():
    times = itertools.accumulate(itertools.cycle([0, 0, 0, 0, 10**6]))
    clock = clock_on(lambda _: next(times))
    readings = [clock.now() for _ in range(1000)]
    assert -readings[-1].until(readings[0]) <= next(times) / 1e9
