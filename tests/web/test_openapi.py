"""Schemathesis sends valid and invalid requests for the calls in the served openapi.json."""

import json
import os

import pytest
import schemathesis
from api import TIMEOUT
from hypothesis import HealthCheck, Phase, given, seed, settings
from schemathesis.specs.openapi.checks import (
    content_type_conformance,
    response_schema_conformance,
    status_code_conformance,
)

SEED = int(os.environ.get("TENURE_TEST_SEED") or 0)
EXAMPLES_PER_CALL = 15
# A busy machine may answer any call with these.
UNAVAILABLE = {503, 504}
# Watches never end, and the other calls would take the cluster apart.
LEFT_OUT = ("/watch", "/members", "/transfer-leader")
CHECKS = [status_code_conformance, content_type_conformance, response_schema_conformance]


def fuzz(api, operation, mode):
    """Returns the statuses of the answers."""
    statuses = set()

    @seed(SEED)
    @settings(
        max_examples=EXAMPLES_PER_CALL,
        database=None,
        deadline=None,
        phases=[Phase.generate],
        suppress_health_check=list(HealthCheck),
    )
    @given(operation.as_strategy(generation_mode=mode))
    def send(case):
        if isinstance(case.body, dict) and isinstance(case.body.get("waitFor"), str):
            case.body["waitFor"] = "0.050s"
        # Random names are nearly always refused, and would hide everything behind that check.
        if mode == schemathesis.GenerationMode.POSITIVE:
            case.path_parameters = dict.fromkeys(case.path_parameters or (), "fuzzed")
            if operation.path.endswith("/acquire") and isinstance(case.body, dict):
                case.body.update(holder="a", duration="60s", requestId="", labels={}, annotations={}, shards=0)
        # Some calls have only one example, so the short timeout begins after the first real answer.
        timeout = "0.300s" if statuses - UNAVAILABLE else "10s"
        response = case.call(base_url=api.url, headers={"Tenure-Timeout": timeout}, timeout=TIMEOUT)
        statuses.add(response.status_code)
        if response.status_code >= 500:
            assert response.status_code in UNAVAILABLE, response.text
            assert json.loads(response.text)["error"]["reason"]
        case.validate_response(response, checks=CHECKS)

    send()
    return statuses


@pytest.fixture(scope="module")
def operations(api):
    api.acquire("fuzzed/fuzzed", "a", labels={"app": "web"}, holderData="YQ==")
    schema = schemathesis.openapi.from_dict(api.call("GET", "/v1/openapi.json"))
    schema.validate()
    operations = [result.ok() for result in schema.get_all_operations()]
    return [operation for operation in operations if not any(part in operation.path for part in LEFT_OUT)]


def test_every_answer_conforms(cluster, api, operations):
    assert len(operations) >= 15
    # Random limits and deletions come last, because the other calls find little to do after them.
    for operation in sorted(operations, key=lambda it: ("/limits" in it.path, it.method.upper() == "DELETE")):
        # Invalid requests do not count, because they are refused before they need the cluster.
        statuses = fuzz(api, operation, schemathesis.GenerationMode.POSITIVE)
        assert statuses - UNAVAILABLE, f"{operation.label} has answered only with {statuses}"
        if operation.body or operation.query:
            fuzz(api, operation, schemathesis.GenerationMode.NEGATIVE)
    cluster.wait_until_ready()
