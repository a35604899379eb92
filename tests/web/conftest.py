"""The clusters and the browser. Each test file gets clusters of its own."""

import shutil
from contextlib import ExitStack

import pytest
from api import TIMEOUT, Api
from cluster import CALM, Cluster
from guarded import GuardedCluster
from playwright.sync_api import expect, sync_playwright

expect.set_options(timeout=TIMEOUT * 1000)


@pytest.fixture(scope="module")
def cluster():
    with Cluster(CALM, {"console.mode": "write"}) as cluster:
        yield cluster
        assert all(process.poll() is None for process in cluster.processes.values()), "a replica has died"


@pytest.fixture(scope="module")
def guarded():
    with GuardedCluster() as cluster:
        yield cluster


@pytest.fixture(scope="module")
def api(cluster):
    return Api(cluster.urls[0])


@pytest.fixture(scope="session")
def browser():
    chromium = shutil.which("chromium")
    assert chromium, "chromium is not on the PATH: install the package of that name"
    with sync_playwright() as playwright, playwright.chromium.launch(executable_path=chromium) as browser:
        yield browser


@pytest.fixture
def new_page(browser):
    """Opens pages. The test fails if one throws, violates its content security policy or calls another host."""
    problems = []

    def note_message(message):
        # Tests provoke refusals and kill replicas, which the browser reports in this way.
        if message.type == "error" and not message.text.startswith("Failed to load resource"):
            problems.append(message.text)

    def new_page(origin, may_move=False, **options):
        context = contexts.enter_context(browser.new_context(base_url=origin, **options))
        context.set_default_timeout(TIMEOUT * 1000)
        page, host = context.new_page(), origin.rpartition(":")[0]
        if not may_move:
            # A page that hears nothing on a busy machine would go to another replica in the middle of the test.
            page.add_init_script("""{
                const real = fetch;
                window.fetch = (url, ...more) => url.startsWith(origin) ? real(url, ...more) : Promise.reject();
            }""")
        page.on("console", note_message)
        page.on("pageerror", problems.append)
        page.on("request", lambda request: request.url.startswith(f"{host}:") or problems.append(request.url))
        return page

    with ExitStack() as contexts:
        yield new_page
    assert not problems


@pytest.fixture
def page(cluster, new_page):
    return new_page(f"http://{cluster.address(1, 'http')}", permissions=["clipboard-read", "clipboard-write"])
