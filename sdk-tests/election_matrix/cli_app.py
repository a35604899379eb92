"""`tenure elect` and `tenure exec` as applications of the matrix.

The path of `tenure` and the word `elect` or `exec` come before the usual arguments.
"""

from __future__ import annotations

import os
import select
import signal
import subprocess
import sys
import time

TENURE, COMMAND, ENDPOINTS, NAME, HOLDER, DURATION_MS, MODE = sys.argv[1:]
BASE = [TENURE, "--endpoints", ENDPOINTS, COMMAND, NAME]
CANDIDATE = [*BASE, "--holder", HOLDER, "--duration", f"{DURATION_MS}ms"]
STEP = int(os.environ.get("ELECTION_STEP_MS", "10")) / 1000
# The exit code of `tenure exec` after a loss or a yield.
LOST = 122
TERMINATED = 128 + signal.SIGTERM
# `read` waits on a silent pipe, which saves a process for each step.
WORK = f'exec 3<> <(:); while echo "working ${{EPOCHREALTIME/[.,]/}} $TENURE_TOKEN"; do read -t {STEP} -u 3; done'


def now() -> int:
    return time.time_ns() // 1000


def say(line: str) -> None:
    os.write(1, f"{line}\n".encode())


def run_exec() -> int:
    say("campaigning")
    while True:
        process = subprocess.Popen([*CANDIDATE, "--", "bash", "-c", WORK])
        signal.signal(signal.SIGTERM, lambda *_, running=process: running.terminate())
        if (code := process.wait()) == TERMINATED:
            say("shut down")
            return 0
        if code != LOST:
            return code


def campaign() -> int:
    """Works for as long as the last row says ELECTED."""
    say("campaigning")
    process, token = subprocess.Popen(CANDIDATE, stdout=subprocess.PIPE, bufsize=0), ""
    while True:
        # A step counts only if no row has come after its time, so a slow reader cannot invent an overlap.
        began = now()
        if not select.select([process.stdout], [], [], STEP if token else None)[0]:
            say(f"working {began} {token}")
        elif row := process.stdout.readline().decode().split():
            token = row[3] if row[1] == "ELECTED" else ""
        else:
            return process.wait()


def observe() -> int:
    say("observing")
    process = subprocess.Popen([*BASE, "--observe"], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    token = "0"
    for line in process.stdout:
        sys.stderr.write(line)
        match line.split():
            case [_, "LED" | "VACANT", _, shown, _]:
                token = shown if shown.isdigit() else "0"
                say(f"sees {now()} {token}")
            case _ if "contact is restored" in line:
                say(f"sees {now()} {token}")
            case _ if "lost contact" in line:
                say(f"unknown {now()}")
    return process.wait()


sys.exit(run_exec() if COMMAND == "exec" else observe() if MODE == "observe" else campaign())
