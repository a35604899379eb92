"""Measures the console of `tenured dev` with 10,000 leases. Run test.sh once to make the environment, and then:

    TENURE_BIN_DIR=target/release target/web/venv/bin/python tests/web/measure.py
"""

import os
import random
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from contextlib import suppress
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "sdk-tests"))
from api import ROOT, Api
from playwright.sync_api import sync_playwright
from waiting import until

LEASES = 10_000
BASE_PORT = 27400
CPU_SECONDS = 8
SAMPLES = 7
CONSOLE = f"http://127.0.0.1:{BASE_PORT + 2}"
FIRST_PAINT = """new Promise(done => new PerformanceObserver(list => {
    for (const entry of list.getEntriesByName("first-contentful-paint")) done(entry.startTime);
}).observe({ type: "paint", buffered: true }))"""
WAIT_FOR_TEXT = """async text => {
    do await new Promise(requestAnimationFrame); while (!document.body.textContent.includes(text));
}"""


def is_ready():
    with suppress(OSError):
        return Api(CONSOLE).send("GET", "/readyz").status == 200


def cpu_percent(process):
    """Returns the share of one core that a process uses in the next `CPU_SECONDS`."""

    def used():
        fields = Path(f"/proc/{process.pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    before = used()
    time.sleep(CPU_SECONDS)
    return 100 * (used() - before) / CPU_SECONDS


def first_paint(page):
    # A new address each time keeps the replica from answering out of its cache.
    page.goto(f"{CONSOLE}/ui/leases?after=a/{time.monotonic_ns()}")
    return page.evaluate(FIRST_PAINT)


def update_delay(page, api, holder):
    """Returns the milliseconds from sending an Acquire until it shows, which include the commit."""
    time.sleep(random.uniform(0, 0.75))
    began = time.monotonic()
    api.acquire(f"changes/{holder}", holder)
    page.evaluate(WAIT_FOR_TEXT, holder)
    return 1000 * (time.monotonic() - began)


def report(what, times):
    print(f"{what}: median {statistics.median(times):.0f} ms, worst of {len(times)} {max(times):.0f} ms")


def measure(server):
    until(is_ready)
    api = Api(f"http://127.0.0.1:{BASE_PORT + 3}")
    api.acquire_many(f"load-{number % 10}/lease-{number}" for number in range(LEASES))
    with sync_playwright() as driver, driver.chromium.launch(executable_path=shutil.which("chromium")) as browser:
        page = browser.new_page()
        idle = cpu_percent(server)
        report("First contentful paint", [first_paint(page) for _ in range(SAMPLES)])
        report("From a change until it shows", [update_delay(page, api, f"new-{n}") for n in range(SAMPLES)])
        busy = cpu_percent(server)
    print(f"CPU of all three replicas: {idle:.1f} % of a core without a console, {busy:.1f} % with one")


def main():
    tenured = Path(os.environ.get("TENURE_BIN_DIR") or ROOT / "target/release") / "tenured"
    with tempfile.TemporaryDirectory() as data:
        command = [tenured, "dev", "--data-dir", data, "--base-port", str(BASE_PORT), "--log-level", "error"]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL) as server:
            try:
                measure(server)
            finally:
                server.kill()


if __name__ == "__main__":
    main()
