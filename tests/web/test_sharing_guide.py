"""Every command of docs/sharing.md does what the page says. Each one runs in a terminal of its own."""

import os
import re
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from api import ROOT, TIMEOUT, Api, path
from cluster import BIN_DIR, Cluster
from waiting import until

SECTIONS = dict(
    re.findall(r"^## (.*?)\n(.*?)(?=^## |\Z)", (ROOT / "docs/sharing.md").read_text(), re.MULTILINE | re.DOTALL)
)
BLOCKS = {
    name: blocks
    for name, text in SECTIONS.items()
    if (blocks := re.findall(r"```(?:console|bash)\n(.*?)```", text, re.DOTALL))
}
# The programs of the examples note that they work, until the test lets them end or they get TERM.
PROGRAM = """#!/bin/sh
name=${0#./}
trap 'echo TERM > $name.stopped; exit' TERM
echo "$TENURE_TOKENS" > $name.$$.new && mv $name.$$.new $name$TENURE_NUMBER.works
while [ ! -e $name$TENURE_NUMBER.done ] && [ -e $name ]; do sleep 0.1; done
"""


class Shell:
    """Runs commands in a folder that has the programs of the examples, and ends those that are left."""

    def __init__(self, folder: Path, cluster: Cluster, stack: ExitStack) -> None:
        self.folder, self._stack = folder, stack
        self._env = {**os.environ, **cluster.env, "API": cluster.urls[0], "PATH": f"{BIN_DIR}:{os.environ['PATH']}"}
        for name in ("train", "read", "migrate", "transfer", "send"):
            (folder / name).write_text(PROGRAM)
            (folder / name).chmod(0o755)

    def start(self, line: str) -> subprocess.Popen[bytes]:
        process = subprocess.Popen(["bash", "-c", f"exec {line}"], cwd=self.folder, env=self._env)
        self._stack.callback(process.wait, TIMEOUT)
        self._stack.callback(process.terminate)
        return process

    def run(self, script: str) -> str:
        """Returns all that commands print. They must succeed."""
        command = ["bash", "-eo", "pipefail", "-c", script]
        done = subprocess.run(
            command,
            env=self._env,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=TIMEOUT,
            check=False,
        )
        assert done.returncode == 0, done.stdout
        return done.stdout

    def works(self, program: str) -> list[int]:
        """Waits until a program works, and returns its tokens. The number of a sublease is part of its name."""
        note = self.folder / f"{program}.works"
        until(note.exists)
        return [int(token) for token in note.read_text().split()]

    def finish(self, program: str) -> None:
        (self.folder / f"{program}.done").touch()


@pytest.fixture
def shell(tmp_path: Path, cluster: Cluster) -> Iterator[Shell]:
    with ExitStack() as stack:
        yield Shell(tmp_path, cluster, stack)


def lines(section: str) -> list[str]:
    """Returns the commands of a section, without their prompts and their output."""
    [block] = BLOCKS[section]
    return re.findall(r"(?m)^\$ (.*)", block)


def holder(api: Api, key: str) -> str | None:
    answer = api.send("GET", path(key))
    return api.lease(key).get("holder") if answer.status == 200 else None


def test_every_section_with_commands_has_a_test_here() -> None:
    tested = ["Semaphores", "Readers and writers", "Several leases", "Preemption", "Switchover", "Lock-delay"]
    assert list(BLOCKS) == [*tested, "With curl"]


def test_semaphores(api: Api, shell: Shell) -> None:
    train, show = lines("Semaphores")
    for _ in range(5):
        shell.start(train)
    tokens = [shell.works(f"train{number}")[0] for number in range(4)]
    until(lambda: api.queue("default/gpus"))
    shown = shell.run(show)
    assert len(set(tokens)) == 4 and all(str(token) in shown for token in tokens) and "gpus:4" not in shown
    shell.finish("train2")
    until(lambda: shell.works("train2")[0] > max(tokens))


def test_readers_and_writers(api: Api, shell: Shell) -> None:
    read, write = lines("Readers and writers")
    readers = [shell.start(read), shell.start(read)]
    before = shell.works("read0") + shell.works("read1")
    for waiting, line in enumerate((write, read), 1):
        shell.start(line)
        until(lambda waiting=waiting: len(api.queue("default/schema")) == waiting)
    for number in range(2):
        shell.finish(f"read{number}")
    [written] = shell.works("migrate")
    assert [reader.wait(TIMEOUT) for reader in readers] == [0, 0]
    assert written > max(before) and len(api.queue("default/schema")) == 1
    shell.finish("migrate")
    until(lambda: shell.works("read0")[0] > written)


def test_several_leases(api: Api, shell: Shell) -> None:
    [transfer], keys = lines("Several leases"), ["default/account-7", "default/account-3"]
    other = api.acquire(keys[0], "other")
    command = shell.start(transfer)
    until(lambda: api.queue(keys[0]))
    assert not (shell.folder / "transfer.works").exists()
    api.release(keys[0], other)
    assert shell.works("transfer") == [int(api.lease(key)["token"]) for key in keys]
    shell.finish("transfer")
    assert command.wait(TIMEOUT) == 0 and [api.lease(key)["state"] for key in keys] == ["FREE", "FREE"]


def test_preemption_and_switchover(api: Api, shell: Shell) -> None:
    key = "default/db"
    for line, name in zip(lines("Preemption"), ("node-1", "node-2"), strict=True):
        shell.start(line)
        until(lambda name=name: holder(api, key) == name)
    until(lambda: api.queue(key))
    [switch] = lines("Switchover")
    assert "node-1 holds it now" in shell.run(switch)
    until(lambda: any(float(waiter.get("waited", "0s")[:-1]) > 3.5 for waiter in api.queue(key)))
    lease = api.lease(key)
    assert lease["holder"] == "node-1" and "yieldIn" not in lease
    assert [hold.get("endReason") for hold in lease["recentHolds"]] == [None, "RELEASED", "RELEASED"]


def test_lock_delay(api: Api, shell: Shell) -> None:
    send, take_away = lines("Lock-delay")
    command = shell.start(send)
    shell.works("send")
    shell.run(take_away)
    assert (shell.folder / "send.stopped").exists()
    assert command.wait(TIMEOUT) == 122 and holder(api, "default/mailer") is None


def test_with_curl(api: Api, shell: Shell) -> None:
    [script] = BLOCKS["With curl"]
    shell.run(script)
    assert [api.lease(f"default/{name}")["state"] for name in ("pool", "pool:0", "primary")] == ["FREE"] * 3
