"""The program of the workload's pod. Each argument is a lease named KIND-SUFFIX, which gets a leader and a standby.

Each line of output has the form `EVENT LEASE ROLE DETAIL`. No candidate is restarted.
"""

import os
import subprocess
import sys
import threading
import time
from collections.abc import Callable

import tenure

DURATION = 15
# `tenure exec` needs no entry for a loss, because it exits.
CLI_EVENTS = {"ELECTED": "ELECTED", "LOST": "LOST", "is no longer the leader": "LOST"}
Report = Callable[[str, object], None]


def with_python(name: str, role: str, report: Report) -> None:
    shutdown = threading.Event()

    def lead(term: tenure.Term) -> None:
        report("ELECTED", term.token)
        term.cancelled.wait()
        report("LOST", term.cancel_reason)
        shutdown.set()

    with tenure.Client() as client:
        client.election(name, holder=role, duration=DURATION).run_until(shutdown, lead)


def with_cli(name: str, role: str, report: Report) -> None:
    kind = name.partition("-")[0]
    command = ["tenure", kind, name, f"--holder={role}", f"--duration={DURATION}s"]
    if kind == "exec":
        command += ["--", "sh", "-c", "echo ELECTED; exec sleep infinity"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as child:
        for line in child.stdout or ():
            report(next((event for text, event in CLI_EVENTS.items() if text in line), "note"), line)
    report("note", f"exit code {child.returncode}")


def campaign(name: str, role: str) -> None:
    elected = threading.Event()

    def report(event: str, detail: object) -> None:
        os.write(1, f"{event} {name} {role} {time.strftime('%T')} {str(detail).strip()}\n".encode())
        if (event, role) == ("ELECTED", "leader") and not elected.is_set():
            elected.set()
            threading.Thread(target=campaign, args=(name, "standby")).start()

    try:
        (with_python if name.startswith("python") else with_cli)(name, role, report)
    finally:
        report("EXITED", "")


def main() -> None:
    names = sys.argv[1:]
    for name in names:
        threading.Thread(target=campaign, args=(name, "leader")).start()
        # This spreads the renewals, so that a fault hits some leader just before one is due.
        time.sleep(DURATION / 3 / len(names))
    threading.Event().wait()


if __name__ == "__main__":
    main()
