"""The examples of the README, as they stand there."""

import re

import pytest
from support import SDK, TIMEOUT, until

import tenure

(FIRST, *CORE), FRAMEWORKS = (
    re.findall(r"```python\n(.*?)```", part, re.DOTALL)
    for part in (SDK / "README.md").read_text().split("## Frameworks")
)
EXAMPLES = CORE + [pytest.param(code, marks=pytest.mark.frameworks) for code in FRAMEWORKS]


def test_another_process_takes_over_from_the_first_example(python, cluster):
    with tenure.Client(cluster.urls) as client:
        first = python("-c", FIRST)
        old_token = int(first.stdout.readline().split()[-1])
        second = python("-c", FIRST)
        until(lambda: client.get("scheduler").waiters)
        first.terminate()
        assert first.wait(TIMEOUT) == 0
        assert int(second.stdout.readline().split()[-1]) > old_token
        assert client.history("scheduler")[1].end_reason == "RELEASED"
        # The other examples use the same election.
        second.terminate()
        assert second.wait(TIMEOUT) == 0


@pytest.mark.parametrize("code", EXAMPLES, ids=range(2, len(EXAMPLES) + 2))
def test_the_example_runs(python, code):
    assert python("-c", code).wait(TIMEOUT) == 0
