#!/usr/bin/env python3
"""Measures how often a semaphore grants, beside an exclusive lease and ZooKeeper's semaphore, all from Python.

It starts three replicas and three ZooKeeper servers on loopback, and needs java, Debian's package zookeeper, and kazoo
from PyPI. Each contender acquires, sleeps for the hold time, releases, and asks again at once. The three kinds take
turns, and a ratio is the median of those of the rounds. It fails if more contenders work at once than the limit allows.
With the defaults a run takes about two and a half minutes.
"""

from __future__ import annotations

import argparse
import functools
import itertools
import logging
import multiprocessing
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, cast

from kazoo.client import KazooClient  # type: ignore[import-not-found]

ROOT = Path(__file__).resolve().parents[1]
sys.path[:0] = [str(ROOT / "sdk/python/src"), str(ROOT / "sdk-tests")]
sys.dont_write_bytecode = True
import tenure  # noqa: E402
from cluster import NODES, Cluster  # noqa: E402

SEMAPHORE, EXCLUSIVE, ZOOKEEPER = KINDS = "semaphore", "exclusive", "zookeeper"
# The seconds at the beginning of a turn that are not counted, because the contenders are still arriving.
RAMP_TIME = 0.5
START_TIMEOUT = 60
# The seconds after the end of a turn by which every contender must have had its last grant.
STRAGGLER_TIMEOUT = 60

# The beginning and the end of one piece of work, on the monotonic clock that all processes of a machine share.
Work = tuple[float, float]


@dataclass(frozen=True)
class Workload:
    """What the contenders do, and where they find the servers."""

    urls: str
    zookeeper_hosts: str
    limit: int
    hold_time: float

    @functools.cache  # noqa: B019 - A process has one workload, and keeps its client until it ends.
    def client(self, of_zookeeper: bool) -> Any:
        """Returns the client that the threads of this process share."""
        if not of_zookeeper:
            return tenure.Client(self.urls)
        # Kazoo warns of each attempt to connect while the servers start.
        logging.getLogger("kazoo").setLevel(logging.ERROR)
        client = KazooClient(self.zookeeper_hosts)
        client.start(START_TIMEOUT)
        return client

    def lock(self, kind: str) -> AbstractContextManager[object]:
        """Returns the lock of one contender."""
        client = self.client(kind == ZOOKEEPER)
        if kind == ZOOKEEPER:
            lock = client.Semaphore("/semaphore", max_leases=self.limit)
        else:
            lock = client.lease(kind, limit=self.limit) if kind == SEMAPHORE else client.lease(kind)
        return cast(AbstractContextManager[object], lock)


def connect(workload: Workload) -> None:
    """Uses each lock once in this process, so that no turn waits for a connection."""
    for kind in KINDS:
        with workload.lock(kind):
            pass


def contend(workload: Workload, kind: str, threads: int, end: float) -> list[Work]:
    """Runs the contenders of this process until the end of a turn, and returns all their work."""

    def loop(lock: AbstractContextManager[object]) -> list[Work]:
        done = []
        while time.monotonic() < end:
            with lock:
                began = time.monotonic()
                time.sleep(workload.hold_time)
                done.append((began, time.monotonic()))
        return done

    with ThreadPoolExecutor(threads) as pool:
        return [work for done in pool.map(loop, [workload.lock(kind) for _ in range(threads)]) for work in done]


def most_at_once(done: list[Work]) -> int:
    """Returns the largest number of contenders that have worked at the same time."""
    changes = sorted(change for began, ended in done for change in ((began, 1), (ended, -1)))
    return max(itertools.accumulate(step for _, step in changes), default=0)


class Contenders:
    """The processes whose threads contend. `most` has the largest number that worked at once, for each kind."""

    def __init__(self, workload: Workload, contenders: int, processes: int, stack: ExitStack) -> None:
        self.most = dict.fromkeys(KINDS, 0)
        self._workload = workload
        self._threads: dict[ProcessPoolExecutor, int] = {}
        stack.callback(self._kill)
        for number in range(processes):
            process = ProcessPoolExecutor(1, multiprocessing.get_context("spawn"))
            self._threads[process] = len(range(number, contenders, processes))
            process.submit(connect, workload).result(2 * START_TIMEOUT)

    def turn(self, kind: str, seconds: float) -> float:
        """Returns the grants a second of one turn. Ends the program if too many have worked at once."""
        start = time.monotonic() + RAMP_TIME
        end = start + seconds
        runs = [process.submit(contend, self._workload, kind, count, end) for process, count in self._threads.items()]
        done = [work for run in runs for work in run.result(seconds + STRAGGLER_TIMEOUT)]
        self.most[kind] = max(self.most[kind], most_at_once(done))
        if self.most[kind] > (limit := 1 if kind == EXCLUSIVE else self._workload.limit):
            sys.exit(f"{kind}: {self.most[kind]} contenders worked at the same time, although the limit is {limit}")
        return sum(start <= began < end for began, _ in done) / seconds

    def _kill(self) -> None:
        # After a failure, a contender may wait for ever.
        for child in multiprocessing.active_children():
            child.kill()
        for process in self._threads:
            process.shutdown()


@contextmanager
def zookeeper(host: str, jar: Path) -> Iterator[str]:
    """Starts three servers, which sync their logs like the replicas, and yields their addresses."""
    with tempfile.TemporaryDirectory(prefix="zookeeper-") as folder, ExitStack() as stack:
        for node in NODES:
            data = Path(folder, str(node))
            data.mkdir()
            (data / "myid").write_text(str(node))
            lines = ["tickTime=2000", "initLimit=10", "syncLimit=5", "admin.enableServer=false", "maxClientCnxns=0"]
            lines += [f"dataDir={data}", f"clientPortAddress={host}", f"clientPort={12180 + node}"]
            lines += [f"server.{other}={host}:{12880 + other}:{13880 + other}" for other in NODES]
            (data / "zoo.cfg").write_text("\n".join(lines))
            command = ["java", "-cp", str(jar), "org.apache.zookeeper.server.quorum.QuorumPeerMain", f"{data}/zoo.cfg"]
            server = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
            stack.callback(server.wait)
            stack.callback(server.kill)
        yield ",".join(f"{host}:{12180 + node}" for node in NODES)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)

    def option(flag: str, default: float | Path, meaning: str) -> None:
        parser.add_argument(flag, type=type(default), default=default, help=f"{meaning}; default: %(default)s")

    option("--tenured", ROOT / "target/release/tenured", "the program of the replicas")
    option("--zookeeper-jar", Path("/usr/share/java/zookeeper.jar"), "the classes of ZooKeeper")
    option("--contenders", 64, "the number of threads that contend")
    option("--processes", 4, "the number of processes that have those threads, with one client each")
    option("--limit", 8, "the limit of both semaphores")
    option("--hold-ms", 5.0, "the time for which a contender sleeps under its lease")
    option("--rounds", 6, "the number of turns of each kind")
    option("--seconds", 5.0, "the length of a turn")
    option("--warm-up", 15.0, "the seconds for which ZooKeeper runs first, to compile its code; Tenure gets a tenth")
    args = parser.parse_args()
    for name in "contenders", "processes", "limit", "rounds", "seconds", "warm_up":
        if not 0 < getattr(args, name) < 2**32:
            parser.error(f"--{name.replace('_', '-')} must be above 0 and below 2^32")
    if not 0 <= args.hold_ms <= 500:
        parser.error("--hold-ms must be 0 to 500")
    if args.processes > args.contenders:
        parser.error("--processes must be at most --contenders")
    if not args.tenured.is_file():
        parser.error(f"--tenured {args.tenured} does not exist; run cargo build --release --bin tenured")
    if not args.zookeeper_jar.is_file() or not shutil.which("java"):
        parser.error(f"java or --zookeeper-jar {args.zookeeper_jar} is missing; install Debian's package zookeeper")
    return args


def report(rates: dict[str, list[float]], most: dict[str, int]) -> None:
    """Prints the medians, and the ratios of the turns of each round."""
    for kind in KINDS:
        print(f"{kind}: {statistics.median(rates[kind]):.0f} grants/s, at most {most[kind]} at once")
    for kind in EXCLUSIVE, ZOOKEEPER:
        if not all(rates[kind]):
            sys.exit(f"{kind} granted nothing in a round; raise --seconds")
        ratios = [ours / theirs for ours, theirs in zip(rates[SEMAPHORE], rates[kind], strict=True)]
        print(f"{SEMAPHORE} / {kind}: {statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})")


def main() -> None:
    args = parse_arguments()
    print(f"{args.contenders} contenders in {args.processes} processes, limit {args.limit}, hold {args.hold_ms:g} ms")
    with ExitStack() as stack:
        cluster = stack.enter_context(Cluster(program=args.tenured.resolve()))
        hosts = stack.enter_context(zookeeper(cluster.host, args.zookeeper_jar))
        workload = Workload(",".join(cluster.urls), hosts, args.limit, args.hold_ms / 1e3)
        contenders = Contenders(workload, args.contenders, args.processes, stack)
        for kind in KINDS:
            contenders.turn(kind, args.warm_up if kind == ZOOKEEPER else args.warm_up / 10)
        rates: dict[str, list[float]] = {kind: [] for kind in KINDS}
        # Six rounds have each order once, so that no kind always follows the same other one.
        for order in itertools.islice(itertools.cycle(itertools.permutations(KINDS)), args.rounds):
            for kind in order:
                rates[kind].append(contenders.turn(kind, args.seconds))
            print(", ".join(f"{kind} {rates[kind][-1]:.0f}/s" for kind in KINDS), flush=True)
        report(rates, contenders.most)


if __name__ == "__main__":
    main()
