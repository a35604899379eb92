"""The examples of the README, as they stand there."""

import re
from datetime import datetime, timezone

import pytest
from support import SDK, TIMEOUT, until

import tenure

(FIRST, *CORE), FRAMEWORKS = (
    re.findall(r"```python\n(.*?)```", part, re.DOTALL)
    for part in (SDK / "README.md").read_text().split("## Frameworks")
)
EXAMPLES = CORE + [pytest.param(code, marks=pytest.mark.frameworks) for code in FRAMEWORKS]


def test_another_process_takes_over_from_the_first_example_in_time(python, cluster):
    with tenure.Client(cluster.urls) as client:
        first = python("-c", FIRST)
        old_token = int(first.stdout.readline().split()[-1])
        second = python("-c", FIRST)
        until(lambda: client.get("report").waiters)
        first.kill()
        first.wait()
        killed = datetime.now(timezone.utc)
        assert int(second.stdout.readline().split()[-1]) > old_token
        new, old = client.history("report")[:2]
        assert old.end_reason == "EXPIRED"
        # The lease lasts 3 s, and the rest is for a loaded machine.
        assert (new.acquire_time - killed).total_seconds() < 6


@pytest.mark.parametrize("code", EXAMPLES, ids=range(2, len(EXAMPLES) + 2))
def test_the_example_runs(python, code):
    assert python("-c", code).wait(TIMEOUT) == 0
