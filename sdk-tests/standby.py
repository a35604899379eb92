#!/usr/bin/env python3
"""Checks the standby connection of the HTTP SDKs against real TLS replicas.

TENURE_BIN_DIR names the folder of tenured; the default is target/debug. README.md describes the cases.
"""

from __future__ import annotations

import argparse
import itertools
import re
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

sys.dont_write_bytecode = True
from behaviour.checks import Failure, expect, expect_equal  # noqa: E402
from behaviour.driver import Driver  # noqa: E402
from behaviour.relay import PORT, Relay  # noqa: E402
from cluster import CALM, NODES, Cluster  # noqa: E402
from secure import SecureCluster  # noqa: E402
from waiting import WaitedInVain, until  # noqa: E402

ROOT = Path(__file__).resolve().parents[1]
SDKS = ("python", "go", "js", "java")
# All durations are seconds. The lease leaves time for a Raft election on a busy machine.
DURATION = 12
# A client looks for its home within this time, and stays there from its next call on.
HOME_DELAY = 5
# The first renewal comes after a third of the duration, and the first standby at most 10 s later.
FIRST_STANDBY = DURATION / 3 + 10
# A later try comes at most 60 s after the one before, and it may take two to find a replica that runs.
PATIENCE = 150
LONGEST_REFRESH_DELAY = 120
# This time ends well before the first refresh, which would close an unwanted standby anyway.
PROMPTLY = 20
LONGEST_PARKING = 30


class Case:
    """The replicas and drivers of one case with one SDK. The stack ends them."""

    def __init__(self, program: Path, stack: ExitStack) -> None:
        self.stack, self._program = stack, program
        self.cluster = stack.enter_context(SecureCluster(CALM))
        self.drivers: list[Driver] = []
        self._names: dict[Driver, str] = {}
        self._duration = DURATION

    def connect(self, urls: Sequence[str], **options: object) -> Driver:
        credentials = self.cluster.credentials if urls[0].startswith("https") else {}
        driver = Driver(self._program, {**credentials, "DRIVER_AWAITS_IDLE": "1"})
        self.stack.callback(driver.close)
        self.drivers.append(driver)
        driver.must("connect", urls=urls, discovery=False, timeout_ms=30_000, **options)
        return driver

    def followers(self) -> list[str]:
        """Returns the URLs of the Raft followers. Their faults cause no election, which is slow on a busy machine."""
        leader = until(lambda: next(filter(self.cluster.is_raft_leader, NODES), None), "there is a Raft leader")
        return [url for node, url in zip(NODES, self.cluster.urls, strict=True) if node != leader]

    def hold(self, *drivers: Driver, duration: int = DURATION) -> None:
        self._duration = duration
        time.sleep(HOME_DELAY)
        for driver in drivers:
            self._names[driver] = f"job-{len(self._names)}"
            driver.must("acquire", name=self._names[driver], duration_ms=duration * 1000)

    def release(self, driver: Driver) -> None:
        driver.must("release", name=self._names[driver])

    def expect_kept(self, driver: Driver) -> None:
        """Fails unless the lease lasts longer than any earlier renewal."""
        lost = driver.must("lost", name=self._names[driver], wait_ms=(self._duration + 1) * 1000)
        expect(not lost["lost"], f"the lease was lost: {lost.get('reason')}")

    def standbys(self, node: int) -> int:
        """Returns the gauge of a replica."""
        gauge = re.search(r'(?m)^tenure_connections_standby\{port="kube"\} (\d+)', self.cluster.page(node, "/metrics"))
        if not gauge:
            raise Failure("the replica has no gauge of standbys")
        return int(gauge[1])

    def await_standby(self, driver: Driver, seconds: float = PATIENCE) -> tuple[int, int]:
        """Returns the replica in use, and that of the standby."""

        def replicas() -> tuple[int, int] | None:
            gauges = {node: self.standbys(node) for node in self.cluster.processes}
            nodes = [node for node, _ in self.connections(driver)]
            if sum(gauges.values()) != 1 or len(nodes) != 2 or len(set(nodes)) != 2:
                return None
            in_use, standby = sorted(nodes, key=lambda node: gauges.get(node, 0))
            return in_use, standby

        return until(replicas, "the holder has a standby beside its connection", seconds, pause=0.5)

    def connections(self, driver: Driver) -> set[tuple[int, int]]:
        """Returns the replica and the local port of each open connection of a driver."""
        nodes = {self.cluster.port(node, "kube"): node for node in NODES}
        return {(nodes[port], local) for local, port in sockets(driver)}

    def await_renewal(self, node: int, local: int) -> None:
        """Waits until a suspended replica has a request on the connection with this local port."""
        # The first column has the bytes that the replica has not read.
        unread = ["ss", "-Hnt", "state", "established", "src", self.cluster.address(node, "kube"), "dport", f":{local}"]
        until(lambda: re.match(rb" *[1-9]", subprocess.check_output(unread)), "a renewal was sent on the standby")


def sockets(driver: Driver) -> list[tuple[int, int]]:
    """Returns the local and the remote port of each established TCP connection of a driver."""
    lines = subprocess.check_output(["ss", "-Hntp", "state", "established"], text=True).splitlines()
    rows = [line.split() for line in lines if f"pid={driver.pid}," in line]
    return [(int(row[2].rpartition(":")[2]), int(row[3].rpartition(":")[2])) for row in rows]


def fails_over(case: Case, fault: Callable[[int], None]) -> None:
    case.hold(driver := case.connect(case.followers()))
    in_use, standby = case.await_standby(driver)
    before = case.connections(driver)
    # The connection to a frozen replica is parked, because its response may still come.
    [parked] = [it for it in before if it[0] == in_use]
    fault(in_use)
    case.expect_kept(driver)
    expect_equal(case.connections(driver) - {parked}, before - {parked}, "the connections after the failover")
    expect_equal(case.standbys(standby), 0, "the gauge after the standby was used")
    until(lambda: parked not in case.connections(driver), "the old connection is closed", LONGEST_PARKING, pause=0.5)


def killed(case: Case) -> None:
    fails_over(case, case.cluster.kill)


def frozen(case: Case) -> None:
    fails_over(case, case.cluster.suspend)


def closed(case: Case) -> None:
    case.hold(driver := case.connect(case.followers()))
    in_use, standby = case.await_standby(driver)
    case.cluster.kill(standby)
    case.cluster.start(standby)
    case.cluster.wait_until_ready()
    case.cluster.kill(in_use)
    case.expect_kept(driver)
    case.cluster.start(in_use)
    case.await_standby(driver)


def broken(case: Case) -> None:
    case.hold(driver := case.connect(case.cluster.urls), duration=2 * DURATION)
    in_use, standby = case.await_standby(driver)
    [local] = [local for node, local in case.connections(driver) if node == standby]
    case.cluster.suspend(standby)
    case.cluster.kill(in_use)
    case.await_renewal(standby, local)
    case.cluster.kill(standby)
    case.cluster.start(standby)
    case.expect_kept(driver)


def stalled(case: Case) -> None:
    case.hold(driver := case.connect(case.cluster.urls), duration=2 * DURATION)
    _, standby = case.await_standby(driver)
    before = case.connections(driver)
    for number in 1, 2:
        case.cluster.suspend()
        case.await_renewal(standby, dict(before)[standby])
        case.cluster.resume()
        until(lambda: not any(map(case.standbys, NODES)), "the hedge has used the standby", PROMPTLY, pause=0.05)
        # A standby on a new connection would take at least 30 s.
        _, standby = case.await_standby(driver, PROMPTLY)
        expect_equal(case.connections(driver), before, f"the connections after stall {number}")
    case.expect_kept(driver)


def refreshed(case: Case) -> None:
    case.hold(driver := case.connect(case.cluster.urls))
    _, standby = case.await_standby(driver)
    before = case.connections(driver)
    [connection] = [it for it in before if it[0] == standby]
    time.sleep(LONGEST_REFRESH_DELAY + 5)
    after = case.connections(driver)
    expect(connection in after, f"the standby {connection} has not outlasted its refresh: {before} became {after}")
    expect_equal(case.standbys(standby), 1, "the gauge after the refresh")
    case.release(driver)
    until(lambda: connection not in case.connections(driver), "the standby is closed", PATIENCE, pause=1)


def absent(case: Case) -> None:
    cluster, plain = case.cluster, case.stack.enter_context(Cluster(CALM))
    # The certificates are for the host of the cluster, so each proxy differs from its replica only by its port.
    ports = [PORT + node for node in NODES]
    for node, port in zip(NODES, ports, strict=True):
        case.stack.callback(Relay(cluster.host, port).open((cluster.host, cluster.port(node, "kube"))).close)
    drivers = {
        "in plaintext": case.connect(plain.urls),
        "through a proxy": case.connect([f"https://{cluster.host}:{port}" for port in ports]),
        "with one URL": case.connect(cluster.urls[:1]),
        "with the option off": case.connect(cluster.urls, standby_connection=False),
    }
    control = case.connect(cluster.urls)
    case.hold(*drivers.values(), control)
    time.sleep(FIRST_STANDBY + 2)
    case.await_standby(control)
    for what, driver in drivers.items():
        expect_equal(len({port for _, port in sockets(driver)}), 1, f"the number of connected replicas {what}")


def exits(case: Case) -> None:
    case.hold(driver := case.connect(case.cluster.urls))
    _, standby = case.await_standby(driver)
    case.release(driver)
    expect_equal(case.standbys(standby), 1, "the gauge before the exit")
    driver.end_input()
    driver.wait_for_exit(PROMPTLY)


def client_closed(case: Case) -> None:
    case.hold(driver := case.connect(case.cluster.urls))
    case.await_standby(driver)
    driver.must("close_client")
    until(lambda: not sockets(driver), "the closed client has no connection", PROMPTLY)


# The longest come first.
CASES = {
    case.__name__: case for case in (refreshed, closed, stalled, broken, frozen, killed, absent, exits, client_closed)
}


def play(name: str, sdk: str, program: Path) -> bool:
    """Plays one case, prints its result, and tells whether it has passed."""
    with ExitStack() as stack:
        case = Case(program, stack)
        try:
            CASES[name](case)
        except (Failure, WaitedInVain, OSError) as error:
            transcripts = (line for driver in case.drivers for line in driver.transcript())
            print("\n    ".join([f"FAILED {sdk}::{name}", str(error), *transcripts]), flush=True)
            return False
    print(f"ok     {sdk}::{name}", flush=True)
    return True


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("cases", nargs="*", metavar="CASE", help=f"default: all of {', '.join(CASES)}")
    parser.add_argument("--sdk", action="append", choices=SDKS, help="may be repeated; default: all")
    parser.add_argument("--checkout", type=Path, default=ROOT, metavar="DIR", help="take the SDKs from there")
    parser.add_argument("--jobs", type=int, default=8, help="the number of cases at a time; default: 8")
    args = parser.parse_args()
    for name in set(args.cases) - set(CASES):
        parser.error(f"there is no case {name!r}; choose from {', '.join(CASES)}")
    if args.jobs < 1:
        parser.error("--jobs must be 1 or more")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="tenure-drivers-")))
        sdks = list(dict.fromkeys(args.sdk or SDKS))
        for sdk in sdks:
            subprocess.run([ROOT / "sdk" / sdk / "build-driver.sh", folder / sdk, args.checkout.resolve()], check=True)
        pool = ThreadPoolExecutor(args.jobs)
        stack.callback(pool.shutdown, cancel_futures=True)
        pairs = itertools.product(args.cases or CASES, sdks)
        runs = [pool.submit(play, name, sdk, folder / sdk / "driver") for name, sdk in pairs]
        failures = sum(not run.result() for run in runs)
        return int(failures > 0)


if __name__ == "__main__":
    sys.exit(main())
