"""The programs of the guides in Python and Go work, also with each other. The tests of the Rust SDK run its own."""

import json
import os
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from cluster import ONE, Cluster
from places import BIN_DIR, DOCS, ROOT, WORK, output
from program import TIMEOUT, Program

LANGUAGES = ("python", "go")
Start = Callable[[str, str], Program]


@pytest.fixture(scope="module")
def env() -> Iterator[dict[str, str]]:
    output("go", "build", "-o", f"{WORK}/examples/", "./...", cwd=DOCS / "examples/go")
    with Cluster(ONE) as cluster:
        yield {
            "PATH": os.environ["PATH"],
            "PYTHONPATH": str(ROOT / "sdk/python/src"),
            "XDG_CONFIG_HOME": str(cluster.dir),
            **cluster.env,
        }


@pytest.fixture
def start(env: dict[str, str], tmp_path: Path) -> Iterator[Start]:
    def start(kind: str, words: str) -> Program:
        commands: dict[str, list[str | Path]] = {
            "python": [sys.executable, "-u", DOCS / f"examples/python/{words}.py"],
            "go": [WORK / "examples" / words],
            "tenure": [BIN_DIR / "tenure", *words.split()],
        }
        program = Program(commands[kind], env, tmp_path / str(time.monotonic_ns()))
        stack.callback(program.process.wait, TIMEOUT)
        stack.callback(program.process.kill)
        return program

    with ExitStack() as stack:
        yield start


def test_every_example_has_a_test() -> None:
    names = {path.stem for path in DOCS.glob("examples/python/*.py")}
    assert names == {path.parent.name for path in DOCS.glob("examples/go/*/main.go")}
    assert names and all(f"test_{name}" in globals() for name in names)


def test_lock(start: Start) -> None:
    programs = [start(language, "lock") for language in LANGUAGES]
    assert all("the work is done" in program.ended() for program in programs)
    assert start("tenure", "history nightly-report").ended().count("RELEASED") == 2


def test_election(start: Start) -> None:
    first = start("python", "election")
    first.says("working")
    second = start("go", "election")
    first.interrupt()
    second.says("working with token")
    second.interrupt()
    assert start("tenure", "history scheduler").ended().count("RELEASED") == 2


def test_heartbeat(start: Start) -> None:
    for language in LANGUAGES:
        node = start(language, "heartbeat")
        node.says("beating")
        assert "Ready" in start("tenure", "nodes").ended()
        node.interrupt()
        assert "Left" in start("tenure", "nodes").ended()


def test_semaphore(start: Start) -> None:
    holders = []
    for number, language in enumerate(LANGUAGES):
        holders.append(start(language, "semaphore"))
        holders[number].says(f"working on GPU {number}")
    for number in range(2):
        start("tenure", f"yield gpus:{number} --drain 1m --no-wait").ended()
    assert all("asked to yield" in holder.ended() for holder in holders)


def test_once(start: Start) -> None:
    for first, second in (LANGUAGES, LANGUAGES[::-1]):
        assert "reporting with token" in start(first, "once").ended()
        # A new day may begin before one of these, but not before both.
        assert "done already" in start(second, "once").ended() + start(second, "once").ended()
        assert "T00:00:00Z" in (jobs := start("tenure", "jobs").ended()) and "ok: 42 rows" in jobs
        start("tenure", "delete daily-report").ended()


def test_shards(start: Start) -> None:
    first = start("python", "shards")
    first.says("working on shard 3")
    second = start("go", "shards")
    second.says("working on shard")
    first.interrupt()
    for number in range(4):
        second.says(f"working on shard {number}")
    second.interrupt()
    assert json.loads(start("tenure", "get inbox -o json").ended())["status"]["state"] == "FREE"
