"""Types the commands of a page into one bash, and compares what they print with what the page shows.

follow.py PAGE    in the root of a copy of the sources, for a page that uses Compose

Commands stand after `$ ` in blocks of the language `console`.
"""

import difflib
import os
import re
import select
import signal
import subprocess
import sys
import tempfile
import time
from contextlib import suppress
from pathlib import Path

# The limits in seconds for a command that builds, for any other, and for all of the others together.
BUILD_TIMEOUT, TIMEOUT, TOTAL = 3000, 90, 300
# A command that only shows a log is repeated until that has its lines, as a reader on a slow machine would do.
SHOWS_A_LOG = re.compile(r"(sleep \d+; )?(cat|grep|jq) .*\.log")
# A holder is HOST-PID-RANDOM. The end of a UUID can look like that, too.
HOLDER = r"(?<![\w.-])(?![0-9a-f]{8}-[0-9a-f]{4}-)[\w.-]+-\d+-[0-9a-f]{12}\b"
TOKEN = r'(?:(?<=token )|(?<="token":")|(?<="token": "))\d{16}'
# These differ from run to run, and nothing follows from them.
VARYING = [
    r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}",
    r"\d{4}-\d\d-\d\dT[\d:.]+Z",
    r"\d{16}",
    r"(?<=pid )\d+",
    r"(?<=replica )[123]",
    r'"(requestId|raftLeaderAddress)": "[^"]+"',
]


def steps(page):
    """Yields each command with its output."""
    for block in re.findall(r"(?ms)^```console\n(.*?)^```$", page):
        # A command goes on in the next line after a backslash, a pipe or &&.
        yield from re.findall(r"(?m)^\$ ((?:.*[\\|]\n|.*&&\n)*.*)\n((?:(?!\$ ).*\n)*)", block)


def comparable(output, names):
    """Numbers the holders and tokens in the order of their first appearance, which `names` remembers."""

    def numbered(found):
        return f"<{names.setdefault(found[0], len(names))}>"

    output = re.sub(f"{TOKEN}|{HOLDER}", numbered, output)
    return re.sub("|".join(VARYING), "<any>", output)


class Shell:
    def __init__(self, folder, prefix=(), **options):
        self.output = Path(folder) / "output"
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        command = [*prefix, "bash", "-o", "pipefail"]
        self.process = subprocess.Popen(command, text=True, start_new_session=True, **pipes, **options)

    def run(self, command, timeout):
        """Returns the exit code and the output."""
        print(f'{{ {command}\n}} </dev/null >"{self.output}" 2>&1; echo $?', file=self.process.stdin, flush=True)
        if not select.select([self.process.stdout], [], [], timeout)[0]:
            sys.exit(f"this does not end within {timeout} s:\n$ {command}\n{self.output.read_text()}")
        code = int(self.process.stdout.readline())
        # The shell reports a killed job at some later command.
        return code, re.sub(r"(?m)^bash:( line \d+:)? +\d+ (Killed|Terminated).*\n", "", self.output.read_text())

    def close(self):
        with suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()


def check(shell, command, shown, shown_names, printed_names):
    """Runs a command, and exits unless it succeeds and prints what is shown."""
    expected, deadline = comparable(shown, shown_names), time.monotonic() + TIMEOUT
    while True:
        code, printed = shell.run(command, BUILD_TIMEOUT if builds(command) else TIMEOUT)
        names = dict(printed_names)
        # The progress of Compose differs between its versions.
        actual = expected if command.startswith("docker compose") else comparable(printed, names)
        if code == 0 and actual == expected:
            printed_names.update(names)
            return
        if not SHOWS_A_LOG.fullmatch(command) or time.monotonic() > deadline:
            difference = "".join(difflib.ndiff(expected.splitlines(True), actual.splitlines(True)))
            sys.exit(f"exit code {code} of\n$ {command}\n{printed}\nThe page (-) and the output (+):\n{difference}")
        time.sleep(0.2)


def builds(command):
    return command.startswith(("cargo build", "docker compose build", "docker compose up"))


def follow(page, shell):
    shown_names, printed_names, count, seconds = {}, {}, 0, 0
    for command, shown in steps(page.read_text()):
        # The containers publish other ports, because another cluster may run on this machine.
        command = command.replace("127.0.0.1:74", f"127.0.0.1:{os.environ['PORT_PREFIX']}")
        began = time.monotonic()
        check(shell, command, shown, shown_names, printed_names)
        count += 1
        seconds += 0 if builds(command) else time.monotonic() - began
    for names in (shown_names, printed_names):
        tokens = [int(name) for name in names if name.isdigit()]
        assert tokens and tokens == sorted(tokens), f"the tokens do not grow: {tokens}"
    assert seconds < TOTAL, f"the commands take {seconds:.0f} s"
    print(f"{page}: {count} commands print what the page shows, in {seconds:.0f} s after the builds")


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with tempfile.TemporaryDirectory() as folder:
        shell = Shell(folder)
        try:
            follow(Path(sys.argv[1]), shell)
        finally:
            shell.close()
