"""Subleases, priority and yielding work over HTTP, and the OpenAPI description has them."""

import json
from contextlib import closing

import pytest
from api import Api, acquire_request, events, path
from waiters import enqueue
from waiting import until


def test_a_sublease_is_reached_by_its_name_and_listed_only_on_request(api: Api) -> None:
    key = "listed/gpus"
    api.acquire(key, "first", share={"limit": 8})
    request = acquire_request("second", share={"limit": 8, "weight": 2}, priority="-3")
    granted = api.call("POST", f"{path(key)}/acquire", request)["granted"]["lease"]
    expected = {"name": "gpus:1", "number": 1, "share": {"limit": 8, "weight": 2}, "priority": "-3"}
    for lease in (granted, api.lease(f"{key}:1"), api.lease(f"{key}%3A1")):
        assert expected.items() <= lease.items()
    assert api.lease(f"{key}:0")["number"] == 0
    [whole] = api.call("GET", "/v1/namespaces/listed/leases")["leases"]
    assert (whole["holder"], whole["subleases"], whole.get("annotations")) == ("tenure.dev/shared", 2, None)
    subleases = api.call("GET", "/v1/namespaces/listed/leases?subleasesOf=gpus")["leases"]
    assert [lease["holder"] for lease in subleases] == ["first", "second"]

    api.release(f"{key}:1", granted["token"])
    [hold] = api.call("GET", f"{path(key)}:1/history")["holds"]
    assert (hold["holder"], hold["endReason"]) == ("second", "RELEASED")


@pytest.mark.parametrize(("query", "name"), [("", "a"), ("subleasesOf=a", "a:0"), ("name=a:0", "a:0")])
def test_a_watch_shows_subleases_only_on_request(api: Api, query: str, name: str) -> None:
    namespace = f"watched-{len(query)}"
    api.acquire(f"{namespace}/a", "reader", share={})
    target = f"/v1/namespaces/{namespace}/watch?sendInitial=true&{query}"
    with api.open("GET", target, headers={"Accept": "text/event-stream"}) as response:
        changes = next(filter(None, (json.loads(event["data"]).get("events") for event in events(response))))
    assert [change["lease"]["name"] for change in changes] == [name]


def test_a_yield_shows_in_renewals_and_puts_its_successor_first(api: Api) -> None:
    key = "yielded/db"
    token = api.acquire(key, "old")
    enqueue(api, key, "preferred", priority=2**62)
    enqueue(api, key, "chosen")
    answer = api.call("POST", f"{path(key)}/yield", {"token": token, "drain": "10m", "successor": "chosen"})
    assert answer["yieldingToken"] == token and "yieldIn" in answer["lease"]
    assert 0 < float(api.renew(token)["renewed"]["yieldIn"].removesuffix("s")) <= 600
    queue = [(waiter["holder"], waiter.get("priority"), waiter.get("successor")) for waiter in api.queue(key)]
    assert queue == [("chosen", None, True), ("preferred", str(2**62), None)]

    api.call("POST", f"{path(key)}/yield", {"token": token, "drain": "0s"})
    assert until(lambda: api.renew(token).get("lost"))["reason"] == "PREEMPTED"
    assert api.lease(key)["holder"] == "old"
    assert api.call("POST", f"{path(key)}/release", {"token": token})["lease"]["holder"] == "chosen"


def test_a_higher_priority_preempts_a_holder_that_has_named_a_drain_time(api: Api) -> None:
    key = "preempted/db"
    token = api.acquire(key, "low", drain="600s")
    with closing(api.wait(key, acquire_request("high", priority=1, preemptAfter="0s"))) as messages:
        assert "queued" in next(messages)
        until(lambda: "yieldIn" in api.renew(token)["renewed"])
        api.release(key, token)
        assert next(message for message in messages if "queued" not in message)["granted"]["lease"]["priority"] == "1"


@pytest.fixture(scope="module")
def refusing(api: Api) -> None:
    api.acquire("refused/shared", "reader", share={})
    api.acquire("refused/whole", "writer")


@pytest.mark.usefixtures("refusing")
@pytest.mark.parametrize(
    ("target", "body", "reason", "field"),
    [
        ("shared/acquire", acquire_request("a", share={"limit": 2, "weight": 3}), "INVALID_REQUEST", "share.weight"),
        ("shared/acquire", acquire_request("a", share={"limit": -1}), "INVALID_REQUEST", "share.limit"),
        ("shared/acquire", acquire_request("a", share={}, reclaim=True), "INVALID_REQUEST", "reclaim"),
        ("shared:1/acquire", acquire_request("a"), "INVALID_REQUEST", "name"),
        ("whole/acquire", acquire_request("a", priority="high"), "INVALID_REQUEST", "priority"),
        ("whole/acquire", acquire_request("a", preemptAfter="2d"), "INVALID_REQUEST", "preempt_after"),
        ("whole/yield", {"drain": "2d"}, "INVALID_REQUEST", "drain"),
        ("whole/yield", {"successor": "nobody"}, "NO_SUCH_WAITER", None),
        ("shared/yield", {}, "LEASE_IS_SHARED", None),
        ("shared/revoke", {}, "LEASE_IS_SHARED", None),
    ],
)
def test_a_wrong_request_names_its_fault_and_changes_nothing(
    api: Api, target: str, body: dict[str, object], reason: str, field: str | None
) -> None:
    def state() -> list[tuple[str, int | None]]:
        leases = api.call("GET", "/v1/namespaces/refused/leases")["leases"]
        return [(lease["renewRevision"], lease.get("subleases")) for lease in leases]

    before, answer = state(), api.send("POST", f"/v1/namespaces/refused/leases/{target}", body)
    assert answer.refusal == (400, reason)
    details = json.loads(answer.text)["error"]["details"]
    fields = [violation["field"] for detail in details for violation in detail.get("fieldViolations", [])]
    assert fields == ([field] if field else [])
    assert state() == before


def test_the_description_has_the_call_and_the_fields(api: Api) -> None:
    document = api.call("GET", "/v1/openapi.json")
    paths, schemas = document["paths"], document["components"]["schemas"]
    assert paths["/v1/namespaces/{namespace}/leases/{name}/yield"]["post"]["operationId"] == "Yield"
    for target in ("/v1/namespaces/{namespace}/leases", "/v1/namespaces/{namespace}/watch"):
        assert "subleasesOf" in [parameter["name"] for parameter in paths[target]["get"]["parameters"]]
    assert {"share", "priority", "preemptAfter", "drain"} <= schemas["AcquireRequest"]["properties"].keys()
    assert {"number", "subleases", "share", "priority", "yieldIn"} <= schemas["Lease"]["properties"].keys()
    assert schemas["Lease"]["properties"]["priority"]["format"] == "int64"
