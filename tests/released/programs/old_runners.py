"""Runs real `tenure cron` runners and `tenure shards` workers of releases beside those of this build.

Each scene has a cluster of this build to itself. It judges by what the commands write down and by `tenure get`, and
never by the wording of a message or by the time that something takes.
"""

import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

from cluster import ONE, Cluster
from waiting import NotYet, until

from common import BIN_DIR
from old_builds import chosen, releases

# The number of scenes that are played at a time.
MAX_SCENES = 4
# The lease of a process that is to be killed, or asked to yield, of which it hears when it renews.
SHORT_DURATION = "10s"
# The seconds after which a wait fails. One of them takes a minute when all is well.
PATIENCE = 180
SHARD_COUNT = 6
MAX_LOG_LINES = 15

# The scripts get the name of their holder as $0. Each keeps a lock while it works, by which an overlap shows.
RUN = """
exec 9>lock; flock -n 9 || echo "$0 at $TENURE_DUE_TIME" >>overlaps
due=$(date -u -d "$TENURE_DUE_TIME" +%s)
[ "$0" != hanging ] || { echo "$due $0" >>begun; exec sleep 600; }
echo "$due $0" >>made
"""
SHARD = """
exec 9>"lock-$TENURE_NUMBER"; flock -n 9 || echo "$0 on shard $TENURE_NUMBER" >>overlaps
echo "$0 $$" >"token-$TENURE_NUMBER-$TENURE_TOKEN"
exec sleep 600
"""


class Program(NamedTuple):
    """The `tenure` of a release or of this build."""

    name: str
    path: Path


class Run(NamedTuple):
    """A due time in seconds, and the runner whose command has had it."""

    due: int
    runner: str


PRESENT = Program("this build", BIN_DIR / "tenure")


def ensure(holds: object, otherwise: str) -> None:
    if not holds:
        raise AssertionError(otherwise)


class Stage:
    """A cluster, with the runners and workers that must be alive. They work in the folder of the cluster."""

    def __init__(self, cluster: Cluster) -> None:
        self.dir, self._env = cluster.dir, {**os.environ, **cluster.env}
        self._processes: dict[str, subprocess.Popen[bytes]] = {}

    def start(self, program: Program, holder: str, script: str, *arguments: str) -> None:
        command = [str(program.path), *arguments, "--holder", holder, "--", "sh", "-c", script, holder]
        with (self.dir / f"{holder}.out").open("ab") as log:
            self._processes[holder] = subprocess.Popen(
                command, cwd=self.dir, env=self._env, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )

    def stop(self, holder: str) -> None:
        """Ends a process as a deploy does."""
        self._processes[holder].send_signal(signal.SIGTERM)
        code = self._processes[holder].wait(PATIENCE)
        del self._processes[holder]
        ensure(code == 0, f"{holder} has ended with {code} after TERM")

    def kill(self, *holders: str) -> None:
        """Ends these processes, or else all, with SIGKILL."""
        for holder in holders or list(self._processes):
            process = self._processes.pop(holder)
            process.kill()
            process.wait()

    def until(self, probe: Callable[[], object], what: str) -> None:
        """Waits for something, and fails at once if a process has ended or two commands have overlapped."""

        def checked() -> bool:
            result = probe()
            for holder, process in self._processes.items():
                ensure(process.poll() is None, f"{holder} has ended with {process.returncode} before {what}")
            ensure(not self.lines("overlaps"), f"a command has started beside another: {self.lines('overlaps')}")
            return bool(result)

        until(checked, what, PATIENCE, pause=0.25)

    def lines(self, name: str) -> list[str]:
        """Returns the complete lines of a file that commands write."""
        with suppress(FileNotFoundError):
            return (self.dir / name).read_text().split("\n")[:-1]
        return []

    def status(self, name: str) -> dict[str, Any]:
        """Returns the status of a lease as this build shows it, or raises `NotYet`."""
        command = [str(PRESENT.path), "get", name, "-o", "json"]
        done = subprocess.run(command, env=self._env, capture_output=True, text=True)
        if done.returncode != 0:
            raise NotYet(done.stderr)
        return dict(json.loads(done.stdout)["status"])

    def logs(self) -> Iterator[str]:
        """Yields the last lines of each runner and worker."""
        for file in sorted(self.dir.glob("*.out")):
            yield from (f"    {file.stem}: {line}" for line in self.lines(file.name)[-MAX_LOG_LINES:])


class Job:
    """A job that is due every second, and leaves no due time out however slow the machine is."""

    def __init__(self, stage: Stage) -> None:
        self._stage = stage
        # The last runs of the runners that have had TERM, which may have cut them short.
        self._interrupted: set[Run] = set()

    def start(self, program: Program, runner: str, duration: str = "10m") -> None:
        self._stage.start(program, runner, RUN, "cron", "job", "@every 1s", "--catch-up=all", f"--duration={duration}")

    def stop(self, runner: str) -> None:
        self._stage.stop(runner)
        self._interrupted.update([run for run in self.runs() if run.runner == runner][-1:])

    def runs(self, file: str = "made") -> list[Run]:
        return [Run(int(due), runner) for due, runner in map(str.split, self._stage.lines(file))]

    def goes_on(self, count: int, *runners: str) -> None:
        """Waits until these runners have made so many runs that are not due yet."""
        now = time.time()

        def made() -> int:
            return sum(run.due > now and run.runner in runners for run in self.runs())

        self._stage.until(lambda: made() >= count, f"{' or '.join(runners)} makes {count} more runs")

    def is_well(self) -> None:
        """Checks that each due time has run once, and waits until the job shows no trouble."""
        runs = self.runs()
        kept = [
            run
            for run, after in zip(runs, runs[1:], strict=False)
            if run not in self._interrupted or after.due != run.due
        ]
        times = [run.due for run in [*kept, runs[-1]]]
        ensure(times == list(range(runs[0].due, runs[-1].due + 1)), f"a due time is repeated or left out: {runs}")

        def shows_no_trouble() -> bool:
            status = self._stage.status("job")
            if {"FAILING", "OVERDUE"} & {*status["job"]["states"]} or status["runs"]["overdue"]:
                raise NotYet(f"the job is {status['job']['states']}, with {status['runs']}")
            return True

        self._stage.until(shows_no_trouble, "the job is neither failing nor overdue")


def runner_is_replaced(stage: Stage, first: Program, second: Program) -> None:
    job = Job(stage)
    job.start(first, "first")
    job.goes_on(2, "first")
    job.start(second, "second")
    job.goes_on(8, "first", "second")
    job.stop("first")
    job.goes_on(3, "second")
    job.is_well()


def runner_is_killed(stage: Stage, killed: Program, standby: Program) -> None:
    job = Job(stage)
    # This gives the job a record, with which the cluster counts its failures.
    job.start(PRESENT, "earlier")
    job.goes_on(2, "earlier")
    job.stop("earlier")
    job.start(killed, "hanging", SHORT_DURATION)
    stage.until(lambda: job.runs("begun"), "a run hangs")
    job.start(standby, "standby")
    stage.until(lambda: stage.status("job")["waiters"], "the standby waits")
    stage.kill("hanging")
    job.goes_on(3, "standby")
    lost = job.runs("begun")[0].due
    ensure(Run(lost, "standby") in job.runs(), f"the standby has not made up the run of {lost}: {job.runs()}")
    job.is_well()


def worker_of(stage: Stage, number: int) -> str:
    """Returns the holder of a shard, or raises `NotYet` unless its command is alive and has the token."""
    shard = stage.status(f"mail:{number}")
    for holder, pid in map(str.split, stage.lines(f"token-{number}-{shard['token']}")):
        if shard["state"] == "HELD" and holder == shard["holder"] and Path("/proc", pid).exists():
            return holder
    raise NotYet(f"no command works on shard {number}: {shard}")


def share_shards(stage: Stage, *workers: str) -> None:
    """Waits until each of these workers has its share."""

    def are_shared() -> bool:
        holders = sorted(worker_of(stage, number) for number in range(SHARD_COUNT))
        group = stage.status("mail")["group"]
        if holders != sorted(workers * (SHARD_COUNT // len(workers))) or group["withoutHolder"]:
            raise NotYet(f"the shards are with {holders}, and the group is {group}")
        return True

    stage.until(are_shared, f"all shards are shared by {' and '.join(workers)}")


def worker_is_killed_and_returns(stage: Stage, first: Program, second: Program) -> None:
    arguments = ["shards", "mail", f"--count={SHARD_COUNT}", f"--duration={SHORT_DURATION}"]
    stage.start(first, "first", SHARD, *arguments)
    share_shards(stage, "first")
    stage.start(second, "second", SHARD, *arguments)
    share_shards(stage, "first", "second")
    stage.kill("first")
    share_shards(stage, "second")
    stage.start(first, "restarted", SHARD, *arguments)
    share_shards(stage, "restarted", "second")
    stage.stop("second")
    share_shards(stage, "restarted")
    # A shard of the killed worker counts as failing until a command has had it for a minute.
    stage.until(lambda: stage.status("mail")["group"]["failing"] == 0, "no shard is failing")


Scene = Callable[[Stage, Program, Program], None]


def scenes(old: Program) -> Iterator[tuple[Scene, Program, Program]]:
    """Yields each scene with both orders of the programs."""
    for scene in worker_is_killed_and_returns, runner_is_killed, runner_is_replaced:
        yield scene, old, PRESENT
        yield scene, PRESENT, old
    # The runners of this build have been tried, and taken back.
    yield runner_is_killed, old, old


def passes(scene: Scene, first: Program, second: Program) -> bool:
    """Plays a scene, and prints the outcome."""
    name, began = f"{scene.__name__}[{first.name}, {second.name}]", time.monotonic()
    with Cluster(ONE, program=BIN_DIR / "tenured") as cluster:
        stage = Stage(cluster)
        try:
            scene(stage, first, second)
            ensure("panicked" not in cluster.log_file(1).read_text(), "the replica has panicked")
        except (AssertionError, subprocess.TimeoutExpired) as error:
            print("\n".join([f"FAILED {name}: {error}", *stage.logs()]), flush=True)
            return False
        finally:
            stage.kill()
    print(f"ok {name} ({time.monotonic() - began:.0f} s)", flush=True)
    return True


def main() -> int:
    """Returns the exit code."""
    builds = chosen(sys.argv[1:], [it for it in releases() if it.has_runners])
    try:
        for build in builds:
            build.build()
    except RuntimeError as error:
        sys.exit(f"A release cannot be built: {error}")
    plays = [play for build in builds for play in scenes(Program(build.name, build.folder / "tenure"))]
    with ThreadPoolExecutor(MAX_SCENES) as pool:
        outcomes = list(pool.map(lambda play: passes(*play), plays))
    if all(outcomes):
        return 0
    print("Runners and workers of a release must work beside new ones: see docs/contributing/releases.md.")
    return 1


if __name__ == "__main__":
    sys.exit(main())
