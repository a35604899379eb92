"""The examples of the README, as they stand there."""

import re

import pytest
from support import SDK, TIMEOUT, until

import tenure

(FIRST, *CORE), FRAMEWORKS = (
    re.findall(r"```python\n(.*?)```", part, re.DOTALL)
    for part in (SDK / "README.md").read_text().split("## Frameworks")
)
# These run until a signal.
ELECTIONS = [code for code in (FIRST, *CORE) if "SIGTERM, signal.SIGINT" in code]
EXAMPLES = [code for code in CORE if code not in ELECTIONS] + [
    pytest.param(code, marks=pytest.mark.frameworks) for code in FRAMEWORKS
]


@pytest.mark.parametrize("style", [0, 1], ids=["threads", "asyncio"])
def test_another_process_takes_over_from_the_election(python, cluster, style):
    with tenure.Client(cluster.urls) as client:
        first = python("-c", ELECTIONS[style])
        old_token = int(first.stdout.readline().split()[-1])
        second = python("-c", ELECTIONS[style])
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
