"""The console and the API tell the truth when replicas die. The console has its default mode here."""

import re

import pytest
from api import Api, path
from cluster import FAILOVERS, NODES, Cluster
from playwright.sync_api import expect
from waiting import until


@pytest.fixture(scope="module")
def cluster():
    with Cluster(FAILOVERS) as cluster:
        yield cluster


@pytest.fixture(autouse=True)
def restart_killed_replicas(cluster):
    for node in set(NODES) - set(cluster.processes):
        cluster.start(node)
    cluster.wait_until_ready()


def test_a_console_that_only_reads_ends_no_hold(cluster, api, page):
    console, token = Api(f"http://{cluster.address(1, 'http')}"), api.acquire("default/job", "web-1")
    page.goto("/ui/leases/default/job")
    expect(page.locator("#parts")).to_contain_text("web-1")
    assert page.locator(".action > *").count() == 0
    for verb in ("release", "revoke"):
        form = f"/ui/leases/default/job/{verb}?token={token}"
        assert console.send("POST", form, "name=job", {"Origin": console.url}).status == 403
    assert "renewed" in api.renew(token)


def test_the_page_of_a_killed_replica_goes_on_at_another_and_shows_the_loss(cluster, new_page):
    page = new_page(f"http://{cluster.address(1, 'http')}", may_move=True)
    # Replicas learn each other's addresses shortly after they are ready.
    console = Api(f"http://{cluster.address(1, 'http')}")
    until(lambda: all(cluster.address(node, "http") in console.send("GET", "/ui").text for node in (2, 3)))
    page.goto("/ui/cluster")
    expect(page.locator("#parts")).to_contain_text("3 of 3")
    cluster.kill(1)
    expect(page.locator("header")).to_contain_text(re.compile("Replica [23]"))
    expect(page.locator("tbody tr").first).to_contain_text("unhealthy")
    expect(page.locator(".health")).to_contain_text("The cluster is degraded. 2 of 3")


def test_a_replica_without_a_majority_says_so(cluster, api, page):
    api.acquire("default/known", "web-2")
    page.goto("/ui/leases")
    expect(page.locator("tbody")).to_contain_text("web-2")
    banner = page.get_by_text("This replica cannot reach a quorum.")
    expect(banner).to_be_hidden()
    cluster.kill(2)
    cluster.kill(3)
    expect(banner).to_be_visible()
    expect(page.locator("tbody")).to_contain_text("web-2")

    def refusal():
        answer = api.send("GET", path("default/known"), headers={"Tenure-Timeout": "0.500s"}, retry=False)
        return answer.refusal == (503, "NO_RAFT_LEADER") and answer

    assert until(refusal).headers["Retry-After"] == "1"
    cluster.start(2)
    expect(banner).to_be_hidden()
