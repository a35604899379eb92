"""Opens the Compose console in a browser, kills its replica, and checks that the page fails over and stays signed in.

compose_console.py FOLDER CONTAINER    FOLDER has the credentials, and CONTAINER runs replica 1
"""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

from playwright.sync_api import Error, expect, sync_playwright

TOKEN = (Path(sys.argv[1]) / "admin.token").read_text().strip()
CONTAINER = sys.argv[2]
FIRST, *OTHERS = (os.environ[f"TENURE_HTTP_PORT_{node}"] for node in (1, 2, 3))
# The session cookie belongs to one host name, so the page must keep that name.
HOSTS = ("127.0.0.1", "localhost")
TIMEOUT_MS = 60_000


def docker(*arguments):
    return subprocess.run(["docker", *arguments], stdout=subprocess.DEVNULL, timeout=120, check=True)


def sign_in(context, host):
    page = context.new_page()
    page.goto(f"http://{host}:{FIRST}/ui/cluster")
    page.get_by_label("Token").fill(TOKEN)
    page.get_by_role("button", name="Sign in").click()
    expect(page.locator("header")).to_contain_text("Replica 1")
    expect(page.locator("#parts")).to_contain_text("3 of 3")
    page.wait_for_load_state()
    return page


def check_failover(context):
    pages = {host: sign_in(context, host) for host in HOSTS}
    docker("kill", CONTAINER)
    try:
        for host, page in pages.items():
            expect(page).to_have_url(re.compile(f"http://{host}:({'|'.join(OTHERS)})/ui/cluster"))
            expect(page.locator("header")).to_contain_text("user:admin")
            expect(page.locator(".health")).to_contain_text("2 of 3")
    finally:
        docker("start", CONTAINER)
        docker("exec", CONTAINER, "sh", "-c", "until tenured health 2>&1; do sleep 1; done")


def passes_undisturbed(browser):
    """Chromium aborts its requests whenever the host's addresses change, as when another test starts a container."""
    failed = []
    with browser.new_context() as context:
        context.set_default_timeout(TIMEOUT_MS)
        context.on("requestfailed", lambda request: failed.append((request.resource_type, request.failure)))
        try:
            check_failover(context)
        except (AssertionError, Error):
            if any((kind, "net::ERR_NETWORK_CHANGED") in failed for kind in ("document", "script", "fetch")):
                return False
            raise
    return True


if __name__ == "__main__":
    chromium = shutil.which("chromium")
    assert chromium, "chromium is not on the PATH: install the package of that name"
    expect.set_options(timeout=TIMEOUT_MS)
    with sync_playwright() as playwright:
        launched = playwright.chromium.launch(executable_path=chromium, args=["--no-proxy-server"])
        assert any(passes_undisturbed(launched) for _ in range(3)), "the host's network changed during every attempt"
