"""Lists and streams pass a balancer that brings each request to another replica."""

import json
import subprocess
from concurrent.futures import ThreadPoolExecutor
from itertools import count

import pytest
from api import TIMEOUT, Api, path
from cluster import BIN_DIR, FAILOVERS, Cluster
from drivers import LEASES
from proxies import Nginx

# More leases than one page of the SDKs has.
NAMES = [f"node-{number:04}" for number in range(1100)]


@pytest.fixture(scope="module")
def proxy(cluster, api):
    def put(name):
        api.call("PUT", path(f"nodes/{name}"), {"labels": {"last": name[-1]}})

    with ThreadPoolExecutor(24) as pool:
        list(pool.map(put, NAMES))
    with Nginx(cluster) as proxy:
        yield proxy


def json_page(api, query, token):
    page = api.call("GET", f"/v1/namespaces/nodes/leases?pageSize=70&pageToken={token}&{query}")
    return page["leases"], page["header"]["revision"], page.get("nextPageToken")


def kube_page(api, query, token):
    page = api.call("GET", f"{LEASES.format('nodes')}?limit=70&continue={token}&{query}")
    return (
        [item["metadata"] for item in page["items"]],
        page["metadata"]["resourceVersion"],
        page["metadata"].get("continue"),
    )


@pytest.mark.parametrize("read_page", [json_page, kube_page])
@pytest.mark.parametrize(("query", "digits"), [("", "0123456789"), ("labelSelector=last+in+(3,7),!edited", "37")])
def test_a_list_is_whole_and_of_one_revision_while_leases_change(proxy, api, read_page, query, digits):
    listed, revisions, token, last = [], set(), "", path(f"nodes/{NAMES[-3]}")
    for number in count():
        leases, revision, token = read_page(Api(proxy.url), query, token)
        listed += leases
        revisions.add(revision)
        if not token:
            break
        api.call("PUT", last, {"labels": {"last": "7", "edited": str(number)}})
    api.call("PUT", last, {"labels": {"last": "7"}})
    assert [lease["name"] for lease in listed] == [name for name in NAMES if name[-1] in digits]
    assert len(revisions) == 1 and all(lease["labels"] == {"last": lease["name"][-1]} for lease in listed)


def test_a_page_is_the_same_at_every_replica(cluster, api):
    for name in "abc":
        api.acquire(f"same/{name}", name, holderData="AAEC", labels={"a": "b"}, annotations={"c": "d"})
    token = api.call("GET", "/v1/namespaces/same/leases?pageSize=1")["nextPageToken"]
    pages = [Api(url).call("GET", f"/v1/namespaces/same/leases?pageToken={token}")["leases"] for url in cluster.urls]
    assert len(pages[0]) == 2 and pages[0] == pages[1] == pages[2]


def test_the_command_line_lists_and_holds_through_the_proxy(proxy):
    def tenure(*arguments):
        command = [BIN_DIR / "tenure", "--endpoints", proxy.endpoint, "--timeout", f"{TIMEOUT}s", *arguments]
        return subprocess.run(command, check=True, capture_output=True, text=True, timeout=2 * TIMEOUT).stdout

    assert [line.rpartition("/")[2] for line in tenure("list", "-n", "nodes", "-o", "name").split()] == NAMES
    assert tenure("exec", "job", "--", "echo", "ran") == "ran\n"


@pytest.mark.parametrize("watch", ["/v1/namespaces/{}/watch?sendInitial=true", LEASES + "?watch=true"])
def test_an_event_passes_the_buffers_of_the_proxy(proxy, api, watch):
    api.call("PUT", path("watched/report"), {})
    with Api(proxy.url).open("GET", watch.format("watched")) as response:
        assert any(b"report" in line for line in response)


def test_a_list_whose_replica_is_gone_is_told_to_begin_anew():
    with Cluster(FAILOVERS) as cluster:
        first, second = Api(cluster.urls[0]), Api(cluster.urls[1])
        for name in "ab":
            first.call("PUT", path(f"default/{name}"), {})
        token = first.call("GET", "/v1/namespaces/default/leases?pageSize=1")["nextPageToken"]
        cluster.kill(1)
        answer = second.send("GET", f"/v1/namespaces/default/leases?pageToken={token}")
        assert answer.refusal == (400, "PAGE_TOKEN_EXPIRED")
        answer = second.send("GET", f"{LEASES.format('default')}?continue={token}")
        assert json.loads(answer.text)["code"] == 410
