"""A reader finds pages by the navigation and by the search, and the browser asks no other host."""

import re
import shutil
import threading
from collections.abc import Iterator
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer

import pytest
from places import HTML, WORK
from playwright.sync_api import Browser, Page, Route, expect, sync_playwright

TIMEOUT_MS = 60_000
expect.set_options(timeout=TIMEOUT_MS)


@pytest.fixture(scope="module")
def site() -> Iterator[str]:
    """Serves the site below a path, as a host of many projects does."""
    with ThreadingHTTPServer(("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=WORK)) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}/{HTML.name}/"
        server.shutdown()


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    chromium = shutil.which("chromium")
    assert chromium, "chromium is not on the PATH: install the package of that name"
    with sync_playwright() as playwright, playwright.chromium.launch(executable_path=chromium) as browser:
        yield browser


@pytest.fixture
def page(browser: Browser, site: str, request: pytest.FixtureRequest) -> Iterator[Page]:
    """Opens the first page, and leaves a screenshot. The test fails if a page throws or calls another host."""
    problems: list[object] = []

    def refuse(route: Route) -> None:
        problems.append(route.request.url)
        route.abort()

    with browser.new_context(base_url=site, viewport={"width": 1400, "height": 1000}) as context:
        context.set_default_timeout(TIMEOUT_MS)
        context.route(lambda url: not url.startswith(site), refuse)
        page = context.new_page()
        page.on("pageerror", lambda error: problems.append(error))
        page.goto("index.html")
        yield page
        page.screenshot(path=WORK / f"screenshots/{request.node.name}.png")
    assert not problems


def test_navigation_leads_through_all_parts(page: Page) -> None:
    for part, title in [
        ("Core", "Quick start"),
        ("Core", "Leader election"),
        ("Operations", "Security"),
        ("Optional recipes", "Shards"),
        ("Reference", "Configuration"),
        ("Contribute", "Architecture"),
        ("Core", "How Tenure works"),
    ]:
        page.locator(".md-tabs").get_by_role("link", name=part).click()
        page.locator(".md-sidebar--primary").get_by_role("link", name=title, exact=True).click()
        expect(page.locator("h1")).to_contain_text(title)
    page.wait_for_function("document.querySelector('article img').naturalWidth > 0")


@pytest.mark.parametrize(("word", "name"), [("daylight", "cron.html"), ("min_voters", "configuration.html")])
def test_search_finds_a_page(page: Page, word: str, name: str) -> None:
    page.locator(".md-search__button").click()
    page.get_by_role("combobox").fill(word)
    page.locator(f"a[href*='{name}']:has(mark)").first.click()
    expect(page).to_have_url(re.compile(name))


@pytest.mark.parametrize(
    ("term", "name"),
    [
        ("application", "testing.html"),
        ("CLI", "cli.html"),
        ("bootstrap", "operations.html"),
        ("mTLS", "security.html"),
        ("graceful", "leader-election.html"),
        ("graceful", "operations.html"),
        ("downgrade", "operations/upgrade.html"),
        ("split brain", "fencing.html"),
        ("TTL", "concepts.html"),
        ("quorum", "concepts.html"),
        ("load balancer", "operations/proxies.html"),
        ("disaster recovery", "operations/disaster-recovery.html"),
    ],
)
def test_search_ranks_the_page_for_a_common_term_in_the_top_three(page: Page, site: str, term: str, name: str) -> None:
    page.locator(".md-search__button").click()
    page.get_by_role("combobox").fill(term)
    results = page.locator("a:has(mark)")
    expect(results.first).to_be_visible()
    urls = results.evaluate_all("links => links.map(link => link.origin + link.pathname)")
    assert site + name in urls[:3], urls


@pytest.mark.parametrize("name", ["heartbeats", "locks-and-cron"])
def test_a_guide_shows_its_program_in_each_language(page: Page, name: str) -> None:
    page.goto(f"{name}.html")
    for language, code in [("Go", "func main"), ("Rust", "fn main"), ("Python", "import tenure")]:
        page.locator(".tabbed-labels label", has_text=language).click()
        expect(page.locator(".tabbed-block:visible")).to_contain_text(code)


@pytest.mark.parametrize("language", ["Python", "Go", "JavaScript", "Java"])
def test_each_sdk_has_a_reference(page: Page, language: str) -> None:
    page.goto("api/references.html")
    page.locator("article").get_by_role("link", name=language, exact=True).click()
    expect(page.locator("body")).to_contain_text("ShardGroup")
    page.wait_for_load_state()


def test_the_reference_of_go_has_an_anchor_for_each_method(page: Page) -> None:
    page.goto("api/go.html")
    page.locator(".md-sidebar--secondary").get_by_role("link", name="Election.RunUntil").click()
    expect(page.locator("#electionrununtil")).to_be_in_viewport()


@pytest.mark.parametrize("name", ["tenure", "tenured", "grpc-reference", "api/go"])
def test_nothing_in_a_reference_runs_out_of_its_box(page: Page, name: str) -> None:
    page.set_viewport_size({"width": 1280, "height": 1000})
    page.goto(f"{name}.html")
    boxes = page.locator("html, article :is(pre > code, dl, .md-typeset__scrollwrap)")
    too_wide = "boxes => boxes.filter(box => box.scrollWidth > box.clientWidth + 1).map(box => box.innerText)"
    assert boxes.count() > 10 and not boxes.evaluate_all(too_wide)


def test_a_page_fits_a_phone(page: Page) -> None:
    page.set_viewport_size({"width": 390, "height": 800})
    page.emulate_media(color_scheme="dark")
    page.goto("cron.html")
    assert page.evaluate("document.documentElement.scrollWidth") <= 390


def test_no_page_embeds_a_file_of_another_host() -> None:
    foreign = re.compile(r"""(?:<\w[^>]* src=|<link [^>]*href=|url\(|@import )["']?(?:https?:)?//""")
    files = [*HTML.rglob("*.html"), *HTML.rglob("*.css")]
    assert files and not [file for file in files if foreign.search(file.read_text())]
