"""The console shows an election that nobody wins, and leaves a replica that cannot serve."""

import os
import re
import subprocess
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from api import Api, acquire_request
from cluster import CALM, Cluster
from playwright.sync_api import expect
from waiting import until

SLOW_DISK = Path(__file__).parents[1] / "process/src/slow_disk.c"


class SlowDisks(Cluster):
    def spawn(self, node, command, **options):
        library = self.dir / f"{node}.so"
        subprocess.run(["cc", "-shared", "-fPIC", "-o", library, SLOW_DISK], check=True)
        env = {**os.environ, "LD_PRELOAD": str(library), "SLOW_DISK_FILE": str(self.dir / f"{node}.delay")}
        return super().spawn(node, command, env=env, **options)

    def hang(self, node):
        (self.dir / f"{node}.delay").write_bytes(bytes(600_000))


@pytest.fixture(scope="module")
def cluster():
    with SlowDisks(CALM) as cluster:
        yield cluster


def test_an_election_whose_candidates_never_claim_says_so(api, page):
    key = "default/stuck"
    token = api.acquire(key, "first")
    with ExitStack() as waits:
        for number in range(10):
            assert "queued" in next(waits.enter_context(closing(api.wait(key, acquire_request(f"dead-{number}")))))
        page.goto("/ui/elections")
        leader = page.locator("td").nth(1)
        expect(leader).to_contain_text("first")
        api.release(key, token)
        expect(leader).to_contain_text("no candidate is taking over")


def test_the_page_of_a_replica_that_cannot_serve_moves_to_a_ready_one(cluster, new_page):
    good = cluster.raft_leader()
    bad = good % 3 + 1
    console = Api(f"http://{cluster.address(bad, 'http')}")
    until(lambda: cluster.address(good, "http") in console.send("GET", "/ui").text)
    page = new_page(console.url, may_move=True)
    page.goto("/ui/cluster")
    until(lambda: page.evaluate("currentAt"))
    cluster.hang(bad)
    Api(cluster.urls[good - 1]).acquire("default/written", "me")
    expect(page.locator("header")).to_contain_text(re.compile(f"Replica [^{bad}]"))
    expect(page.locator(".health")).to_contain_text("The cluster is degraded. 2 of 3")
    assert page.evaluate("url => probe(url)", f"{console.url}/ui/ready") is None
