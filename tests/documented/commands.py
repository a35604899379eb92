"""Runs recorded shell sessions, and lets the real programs parse all other command lines."""

import re
import shlex
import time
from collections.abc import Iterator
from pathlib import Path

import yaml
from common import ISOLATED, ROOT, TIMEOUT, attempt, environment, run
from follow import Shell, steps

# What scripts rely on in the output: columns, states, reasons and the keys of JSON. The wording of messages may change.
NAME = re.compile(r'\b(?!UTC)[A-Z][A-Z_-]{2,}\b|"\w+":')
TOKEN = re.compile(r'"token": ?"(\d+)"')
KEEPS_RUNNING = re.compile(r"tenured dev|tenure (elect|heartbeat|shards|cron(?!.*--next)|exec .*/(train|send))(?!.*&)")
MAKES_LEASE = re.compile(r"tenure (?:elect|shards|cron|exec) (\S+)")
ONLY_READS = re.compile(r"tenure (get|list|nodes|groups|history|jobs$)|(sleep 1; )?jq")
# The reader's own programs.
SCRIPTS = dict.fromkeys(["deploy.sh", "migrate", "read", "report", "transfer"], "true")
SCRIPTS |= dict.fromkeys(["consume", "send", "train"], "exec sleep 600")

COMMAND = re.compile(r"(?:(?<![^\s(])|(?<=/bin/))(?=((?:tenured?|helm) [^|;&>)#\n]*))")
# After these words, `tenure` is a namespace, a user, a unit, an image or a Helm release.
NO_COMMAND = re.compile(r"(-[nut]|--bin|--name|chgrp|chown|namespace|:ro|helm \w+|systemctl [-\w ]+) +\Z")
# The values of the release that `helm upgrade --reuse-values` changes.
INSTALLED = "--set=image.repository=tenure,security.generate=true,manageMembers=true"
VARIABLES = {"id": "1", "TOKEN": "1", "CLUSTER_ID": "3a408dc9-823e-4581-88d6-1777cd813835"}


def actions(text: str) -> list[tuple[str, str]]:
    """Returns the commands of a block, each with the output that is shown. Without prompts, the block is a script."""
    return list(steps(f"```console\n{text}```")) or [(f"bash -e -o pipefail -c {shlex.quote(text)}", "")]


class Session:
    """A shell, and what its commands have printed so far."""

    def __init__(self, shell: Shell) -> None:
        self.shell, self.jobs = shell, 0
        self.tokens: dict[str, str] = {}

    def expect(self, command: str, shown: str, repeat: bool) -> None:
        """Runs a command, which must print the names that are shown, and fail only if an error is shown."""
        deadline = time.monotonic() + TIMEOUT
        while True:
            code, printed = self.shell.run(command, TIMEOUT)
            missing = {*NAME.findall(shown)} - {*NAME.findall(printed)}
            if not missing and bool(code) == shown.lower().startswith("error:"):
                self.tokens |= zip(TOKEN.findall(shown), TOKEN.findall(printed), strict=False)
                return
            assert repeat and time.monotonic() < deadline, f"$ {command}\n{printed}exit code {code}, missing: {missing}"
            time.sleep(0.3)

    def expect_of_job(self, shown: str) -> None:
        self.expect(f"cat job-{self.jobs}", shown, repeat=True)

    def enter(self, command: str, shown: str) -> None:
        command = re.sub(r"\d{16}", lambda token: self.tokens.get(token[0], token[0]), command)
        if KEEPS_RUNNING.match(command) or "^C" in shown:
            self.jobs += 1
            self.expect(f"{{ {command}; }} >job-{self.jobs} 2>&1 &", "", repeat=False)
            self.expect_of_job(shown)
            if lease := MAKES_LEASE.match(command):
                self.expect(f"cat job-{self.jobs} && tenure get {lease[1]}", "", repeat=True)
        else:
            self.expect(command, shown, repeat=bool(ONLY_READS.match(command)))


def session_runs(parts: list[str], record: Path, work: Path) -> None:
    """Runs recorded blocks beside `tenured dev`. A part that starts with `$ ` is a command that the page assumes."""
    (work / "docs").symlink_to(record / "docs")
    for name, script in SCRIPTS.items():
        (work / name).write_text(f"#!/bin/sh\n{script}\n")
        (work / name).chmod(0o755)
    session = Session(Shell(work, ISOLATED, cwd=work, env=environment(work)))
    try:
        session.enter("ip link set lo up", "")
        session.enter("tenured dev", "")
        session.expect("cat job-1 && tenure cluster health", "", repeat=True)
        for part in parts:
            text = f"{part}\n" if part.startswith("$ ") else (record / part).read_text()
            if text[0].isdigit():
                # This is more output of the last command that keeps running.
                session.expect_of_job(text)
                continue
            for command, shown in actions(text):
                session.enter(command, shown)
    finally:
        session.shell.close()


def container_commands(node: object) -> Iterator[str]:
    """Yields the command lines in a manifest for Kubernetes, Compose or an MCP host."""
    if isinstance(node, dict):
        parts = [node[key] for key in ("entrypoint", "command", "args") if key in node]
        yield shlex.join(word for part in parts for word in ([part] if isinstance(part, str) else part))
        node = [*node.values()]
    for child in node if isinstance(node, list) else []:
        yield from container_commands(child)


def command_lines(file: Path) -> list[str]:
    """Returns the calls of `tenure`, `tenured`, `helm install` and `helm upgrade` in a file."""
    text = file.read_text()
    if file.suffix in (".json", ".yaml", ".yml"):
        text = "\n".join(container_commands([*yaml.safe_load_all(text)]))
    elif file.suffix not in (".console", ".cron", ".ini", ".service", ".sh"):
        return []
    elif re.search(r"(?m)^\$ ", text):
        text = "\n".join(command for command, _ in actions(text))
    text = re.sub(r"\\\n|(?<!\S)# .*", "", text)
    lines = [found[1] for found in COMMAND.finditer(text) if not NO_COMMAND.search(text[: found.start()])]
    return [re.sub(r" -- .*", " -- true", line) for line in lines if not line.startswith("helm test")]


def try_out(line: str, work: Path) -> str:
    """Returns the output of a command line that gets no further than its arguments, and finds no file or host."""
    line = re.sub(r"(?<=[ =])/", "./", line)
    if line.startswith("tenured dev"):
        line += " --help"
    return attempt(work, *ISOLATED, "bash", "-c", line, TENURE_CONTEXT="missing", **VARIABLES)[1]


def renders(options: str, work: Path) -> None:
    """Checks that the chart accepts these options of Helm, and knows every value."""
    chart = shlex.quote(f"{ROOT}/packaging/helm/tenure")
    warnings = re.findall("WARNING.*", run(work, "bash", "-c", f"helm template tenure {chart} {options}", **VARIABLES))
    assert not warnings


def values_render(name: str, record: Path, work: Path) -> None:
    renders(f"{INSTALLED} --values {shlex.quote(str(record / name))}", work)


def parses(name: str, record: Path, work: Path) -> None:
    for line in command_lines(record / name):
        if line.startswith("helm"):
            renders(" ".join([INSTALLED] * ("--reuse-values" in line) + re.findall(r"--set \S+", line)), work)
        else:
            assert "try '--help'" not in try_out(line, work), line


def inline_commands_exist(record: Path, work: Path) -> None:
    """The prose leaves out required arguments, so this checks only the names of commands and flags."""
    for line in (record / "inline-commands.txt").read_text().replace(" COMMAND", "").splitlines():
        assert not re.search("unexpected argument|unrecognized subcommand", try_out(line, work)), line


def inline_flags_exist(foreign: set[str], record: Path, work: Path) -> None:
    """Checks that some command has each flag that the prose names, except the flags of other programs."""

    def help_of(*command: str) -> str:
        text = run(work, *command, "--help")
        listed = re.findall(r"(?m)^  (?!help)([a-z-]+) ", text.partition("Commands:")[2].partition("Options:")[0])
        return text + "".join(help_of(*command, name) for name in listed)

    known = re.findall(r"--[a-z-]+", run(work, "tenure", "completions", "bash") + help_of("tenured"))
    missing = {*(record / "inline-flags.txt").read_text().split()} - {*known} - foreign
    assert not missing, sorted(missing)
