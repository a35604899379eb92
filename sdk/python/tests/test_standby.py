"""The standby connection. sdk-tests/standby.py has the cases that all SDKs share."""

import json

import pytest
from secure import SecureCluster
from support import SDK, TIMEOUT

from tenure._core.standby import is_direct, next_standby, standby_backoff, standby_cap

VECTORS = json.loads((SDK / "../../sdk-tests/standby.json").read_text())


@pytest.mark.parametrize("case", VECTORS["direct"])
def test_direct_connections_are_those_of_the_vectors(case):
    known = [(address["ip"], case["port"]) for address in case["addresses"]]
    assert is_direct(case["announced"], known) == case["direct"]


@pytest.mark.parametrize("case", VECTORS["next"])
def test_next_endpoints_are_those_of_the_vectors(case):
    assert next_standby(case["others"].split(), case["failed"]) == case["next"]


@pytest.mark.parametrize("case", VECTORS["backoff"])
def test_backoffs_are_those_of_the_vectors(case):
    assert standby_backoff(case["rejections"]) == case["factor"]


@pytest.mark.parametrize("case", VECTORS["caps"])
def test_caps_are_those_of_the_vectors(case):
    assert standby_cap(case["descriptors"]) == case["cap"]


def test_each_process_has_its_own_standbys_up_to_its_cap(python):
    with SecureCluster() as cluster:
        worker = python(SDK / "tests/workers/standbys.py", TENURE_URLS=",".join(cluster.urls), **cluster.credentials)
        assert worker.wait(2 * TIMEOUT) == 0
