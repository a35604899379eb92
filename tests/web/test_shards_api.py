"""Groups of shards and scheduled runs work over HTTP, and the OpenAPI description has them."""

import json
import time
from collections.abc import Iterator
from contextlib import closing
from typing import Any

import pytest
from api import Api, acquire_request, events, path
from workers import attend, make_run, stamp

DUE = "2024-02-29T01:30:00Z"
NEXT_DUE = "2024-02-29T01:31:00Z"


def first_with(word: str, messages: Iterator[dict[str, Any]]) -> Any:
    """Returns that part of the next message that has it. Keep-alives come every 2 s, so 60 messages bound the wait."""
    return next(message[word] for message, _ in zip(messages, range(60), strict=False) if word in message)


def test_a_worker_claims_what_is_offered_and_its_stream_goes_on_until_it_leaves(api: Api) -> None:
    key, request = "divided/mail", acquire_request("worker", shards=2)
    with closing(api.wait(key, request)) as messages:
        assert next(messages)["queued"]["lease"]["shards"] == 2
        shards = first_with("offered", messages)["shards"]
        results = api.call("POST", "/v1/renew", {"items": [{"token": shard["token"]} for shard in shards]})["results"]
        assert ["renewed" in result for result in results] == [True, True]
        assert [(shard["name"], shard["number"], shard["shards"]) for shard in shards] == [
            ("mail:0", 0, 2),
            ("mail:1", 1, 2),
        ]
        assert first_with("queued", messages)["lease"]["name"] == "mail"

        api.call("POST", f"{path(key)}/release", {"requestId": request["requestId"], "holder": "worker"})
        assert first_with("ended", messages) == {"reason": "RELEASED"}
        assert not list(messages)
    group = api.lease(key)
    assert (group["shards"], group["subleases"], group.get("waiters"), group.get("annotations")) == (2, 2, None, None)
    answer = api.send("POST", f"{path(key)}/acquire", acquire_request("other", shards=3))
    assert answer.refusal == (400, "SHARDS_MISMATCH")
    assert json.loads(answer.text)["error"]["details"][0]["metadata"]["shards"] == "2"


def test_a_worker_without_a_wait_gets_a_stream_also_as_events(api: Api) -> None:
    target, request = f"{path('streamed/mail')}/acquire", acquire_request("worker", shards=1)
    with api.open("POST", target, request, {"Accept": "text/event-stream"}) as response:
        [shard] = first_with("offered", (json.loads(event["data"]) for event in events(response)))["shards"]
    assert (shard["name"], shard["holder"]) == ("mail:0", "worker")


def test_a_run_is_completed_once_and_shows_in_the_history(api: Api) -> None:
    key = "scheduled/report"
    failed = api.acquire(key, "failed", dueTime=DUE)
    api.release(key, failed)
    assert api.send("POST", f"{path(key)}/complete", {"token": failed}).refusal == (400, "HOLD_ENDED")
    token = api.acquire(key, "standby", dueTime="2024-02-29T02:30:00+01:00")
    with closing(api.wait(key, acquire_request("needless", dueTime=DUE))) as messages:
        assert "queued" in next(messages)
        assert [waiter["dueTime"] for waiter in api.queue(key)] == [DUE]
        lease = api.call("POST", f"{path(key)}/complete", {"token": token})["lease"]
        assert (lease["token"], lease["dueTime"], lease["doneUntil"]) == (token, DUE, DUE)
        assert first_with("ended", messages) == {"reason": "ALREADY_DONE"}
    api.release(key, token)
    late = api.call("POST", f"{path(key)}/acquire", acquire_request("late", dueTime=DUE))
    assert late["ended"] == {"reason": "ALREADY_DONE"}
    api.acquire(key, "next", dueTime=NEXT_DUE)
    holds = api.call("GET", f"{path(key)}/history")["holds"]
    assert [(hold["holder"], hold["dueTime"], hold.get("done")) for hold in holds] == [
        ("next", NEXT_DUE, None),
        ("standby", DUE, True),
        ("failed", DUE, None),
    ]


def test_a_job_has_a_state_and_results_and_takes_each_action(api: Api) -> None:
    key, due, failure = "lasting/backup", int(time.time()), {"failed": True, "code": 42, "message": "disk full"}
    api.acquire("lasting/lock", "holder")
    assert api.send("POST", f"{path(key)}/job", {"action": "RUN"}).refusal == (404, "LEASE_NOT_FOUND")
    attend(api, key, "runner", "@hourly", due)
    make_run(api, key, "runner", due, 3600, **failure)
    [lease] = api.call("GET", "/v1/namespaces/lasting/leases?kind=JOB")["leases"]
    assert (lease["job"]["state"], lease["job"]["next"]["dueTime"]) == ("FAILING", stamp(due + 3600))
    assert (lease["results"]["failures"], lease["results"]["last"]) == (1, failure)
    assert api.call("GET", f"{path(key)}/history")["holds"][0]["result"] == failure
    for action, is_paused, is_requested in (
        ("PAUSE", True, False),
        ("RUN", True, True),
        ("RESUME", False, True),
        ("CANCEL", False, False),
    ):
        assert api.call("POST", f"{path(key)}/job", {"action": action})["changed"]
        job = api.lease(key)["job"]
        assert ("PAUSED" in job["states"], "request" in job) == (is_paused, is_requested), action


@pytest.mark.parametrize(
    ("call", "body", "field"),
    [
        ("acquire", acquire_request("a", shards=-1), "shards"),
        ("acquire", acquire_request("a", shards=131_073), "shards"),
        ("acquire", acquire_request("a", dueTime="tomorrow"), "dueTime"),
        ("acquire", acquire_request("a", dueTime="2024-02-29T01:30:00"), "dueTime"),
        ("acquire", acquire_request("a", dueTime="2024-02-29T01:30:00.500Z"), "due_time"),
        ("acquire", acquire_request("a", dueTime="9999-01-01T00:00:00Z"), "due_time"),
        ("complete", {}, "token"),
        ("job", {}, "action"),
        ("job", {"action": "ATTEND", "schedules": ["@daily"]}, "runner"),
        ("job", {"action": "ATTEND", "runner": "a", "schedules": ["@daily"] * 9}, "schedules"),
    ],
)
def test_a_wrong_request_names_its_field_and_creates_nothing(api: Api, call: str, body: object, field: str) -> None:
    answer = api.send("POST", f"{path('refused/new')}/{call}", body)
    assert answer.refusal == (400, "INVALID_REQUEST")
    details = json.loads(answer.text)["error"]["details"]
    assert [violation["field"] for detail in details for violation in detail.get("fieldViolations", [])] == [field]
    assert api.send("GET", path("refused/new")).status == 404


def test_the_description_has_the_call_and_the_fields(api: Api) -> None:
    document = api.call("GET", "/v1/openapi.json")
    paths, schemas = document["paths"], document["components"]["schemas"]
    assert paths["/v1/namespaces/{namespace}/leases/{name}/complete"]["post"]["operationId"] == "Complete"
    assert paths["/v1/namespaces/{namespace}/leases/{name}/job"]["post"]["operationId"] == "UpdateJob"
    assert {"shards", "dueTime"} <= schemas["AcquireRequest"]["properties"].keys()
    assert "offered" in schemas["AcquireResponse"]["properties"]
    assert {"shards", "dueTime", "doneUntil"} <= schemas["Lease"]["properties"].keys()
    assert {"dueTime", "done", "renewTime"} <= schemas["Hold"]["properties"].keys()
