"""The HTTP API does what docs/http.md says."""

import json
import os
import re
import subprocess
import time
from contextlib import closing

import pytest
from api import ROOT, TIMEOUT, Api, acquire_request, encoded, events, path
from waiting import until


def test_the_commands_of_the_guide_work(api):
    [script] = re.findall(r"```bash\n(.*?)```", (ROOT / "docs/http.md").read_text(), re.DOTALL)
    command, env = ["bash", "-xeo", "pipefail", "-c", script], {**os.environ, "API": api.url}
    subprocess.run(command, env=env, timeout=TIMEOUT, check=True)


def test_a_watch_resumes_at_another_replica_after_its_last_event_id(cluster, api):
    def watch(replica, last_name, headers):
        names, headers = set(), {"Accept": "text/event-stream", **headers}
        with replica.open("GET", "/v1/namespaces/watched/watch?sendInitial=true", headers=headers) as response:
            assert response.headers.get_content_type() == "text/event-stream"
            for event in events(response):
                message = json.loads(event["data"])
                names |= {change["lease"]["name"] for change in message.get("events", [])}
                if last_name in names and "id" in event:
                    assert event["id"] == message["bookmark"]
                    return names, event["id"]
        pytest.fail("the watch has ended")

    api.acquire("watched/seen", "a")
    _, last_id = watch(api, "seen", {})
    api.acquire("watched/missed", "a")
    assert watch(Api(cluster.urls[1]), "missed", {"Last-Event-ID": last_id})[0] == {"missed"}


def test_a_dropped_waiter_keeps_its_place_at_another_replica(cluster, api):
    key, request = "default/queue", acquire_request("first")
    token = api.acquire(key, "holder")
    with closing(api.wait(key, request)) as first, closing(api.wait(key, acquire_request("second"))) as second:
        position = next(first)["queued"]["position"]
        assert next(second)["queued"]["position"] == position + 1
        first.close()
        until(lambda: api.queue(key)[0].get("detached"))
        with closing(Api(cluster.urls[1]).wait(key, request)) as resumed:
            assert next(resumed)["queued"]["position"] == position
            api.release(key, token)
            result = next(message for message in resumed if "queued" not in message)
            assert result["granted"]["lease"]["holder"] == "first"


def test_hanging_up_after_the_granted_line_keeps_the_lease(api):
    tokens = []
    for number in range(20):
        with closing(api.wait(f"default/hung-up-{number}", acquire_request("a"))) as messages:
            tokens.append(next(messages)["granted"]["lease"]["token"])
    # A wrong release needs a moment to show. A longer pause cannot fail the test.
    time.sleep(0.5)
    assert all("renewed" in api.renew(token) for token in tokens)


@pytest.mark.parametrize(
    ("method", "target", "body", "status", "reason"),
    [
        ("GET", path("default/missing"), None, 404, "LEASE_NOT_FOUND"),
        ("GET", path("default/-"), None, 400, "INVALID_REQUEST"),
        ("GET", "/v1/leases?colour=red", None, 400, "INVALID_REQUEST"),
        ("POST", "/v1/renew", "{", 400, "INVALID_REQUEST"),
        ("POST", "/v1/renew", {"colour": "red"}, 400, "INVALID_REQUEST"),
        ("PUT", path("default/exists"), {"mustNotExist": True}, 409, "LEASE_EXISTS"),
        ("GET", "/v1/nothing", None, 404, "UNKNOWN_CALL"),
        ("GET", "/v1/renew", None, 405, "UNKNOWN_CALL"),
    ],
)
def test_an_error_has_a_status_and_a_reason(api, method, target, body, status, reason):
    api.call("PUT", path("default/exists"))
    answer = api.send(method, target, body)
    assert answer.refusal == (status, reason)
    details = json.loads(answer.text)["error"]["details"]
    assert (reason, "tenure.dev") in [(detail.get("reason"), detail.get("domain")) for detail in details]
    assert answer.headers["Retry-After"] is None
    assert answer.headers["Allow"] == ("POST" if status == 405 else None)


def test_a_foreign_origin_is_refused(api):
    lease = path("default/forged")
    for origin in ("https://evil.example", "null"):
        assert api.send("PUT", lease, headers={"Origin": origin}).refusal == (403, "FOREIGN_ORIGIN")
    assert api.send("GET", lease).status == 404


def test_large_pages_arrive_whole(api):
    names, data = [f"lease-{number:03}" for number in range(600)], encoded("x" * 1000)
    api.acquire_many([f"large/{name}" for name in names], holderData=data, annotations={"note": "y" * 1000})
    pages = [api.call("GET", "/v1/namespaces/large/leases?pageSize=500")]
    while token := pages[-1].get("nextPageToken"):
        pages.append(api.call("GET", f"/v1/namespaces/large/leases?pageSize=500&pageToken={token}"))
    assert len(json.dumps(pages[0])) > 1 << 20
    leases = [(lease["name"], lease["holderData"]) for page in pages for lease in page["leases"]]
    assert leases == [(name, data) for name in names]
