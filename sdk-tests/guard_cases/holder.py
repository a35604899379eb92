"""Programs that use the Python SDK in ways that the election app does not.

    holder.py ROLE NAME SECONDS

They print `working MICROS TOKEN` like an election app, and their other messages go to stderr. The roles that disturb
their own process do so on SIGUSR1, and then log `done`. Their work never checks the lease, so the checker sees an early
handover.
"""

from __future__ import annotations

import ctypes
import json
import os
import select
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime

import tenure

ROLE, NAME, SECONDS = sys.argv[1], sys.argv[2], int(sys.argv[3])
STEP = 0.02
# A process that the runner fails to kill stops after this many seconds.
LIFETIME = 600
NOBODY = 65534
DAEMON_SECONDS = 8


def log(text: str) -> None:
    os.write(2, f"{text}\n".encode())


def work(*tokens: int, stop: threading.Event | None = None) -> None:
    end = time.monotonic() + LIFETIME
    while time.monotonic() < end and not (stop and stop.is_set()):
        os.write(1, "".join(f"working {time.time_ns() // 1000} {token}\n" for token in tokens).encode())
        time.sleep(STEP)


def acquire(client: tenure.Client, name: str = NAME, *, limit: int | None = None) -> int:
    lock = client.lease(name, duration=SECONDS, limit=limit) if limit else client.lease(name, duration=SECONDS)
    lease = lock.acquire()
    assert lease
    return lease.token


def work_until_signal(client: tenure.Client) -> int:
    """Returns the token of a lock that is still held."""
    signalled = threading.Event()
    signal.signal(signal.SIGUSR1, lambda *_: signalled.set())
    work(token := acquire(client), stop=signalled)
    return token


def guard_socket() -> int:
    """Returns the descriptor of the SDK's connection to the guard."""
    for descriptor in map(int, os.listdir("/proc/self/fd")):
        with suppress(OSError):
            connection = socket.socket(fileno=descriptor)
            try:
                if connection.getpeername() == os.environ["TENURE_GUARD"]:
                    return descriptor
            finally:
                connection.detach()
    sys.exit("the SDK has no connection to the guard")


def close_socket(client: tenure.Client) -> None:
    token = work_until_signal(client)
    # The descriptor stays in use, so that the SDK cannot mistake a new file for its socket.
    os.dup2(os.open(os.devnull, os.O_RDWR), guard_socket())
    log("done")
    work(token)


def replace_program(client: tenure.Client) -> None:
    os.environ["HELD_TOKEN"] = str(work_until_signal(client))
    os.execv(sys.executable, [sys.executable, "-BS", __file__, "after-exec", *sys.argv[2:]])


def after_exec(_: tenure.Client) -> None:
    log("done")
    work(int(os.environ["HELD_TOKEN"]))


def exit_main_thread(client: tenure.Client) -> None:
    threading.Thread(target=work, args=(work_until_signal(client),)).start()
    log("done")
    ctypes.CDLL(None).pthread_exit(None)


def fork(client: tenure.Client) -> None:
    token = work_until_signal(client)
    if os.fork():
        time.sleep(LIFETIME)
    else:
        log("done")
        work(token)


def start_daemon(client: tenure.Client) -> None:
    """Leaves the work to a process that has neither its parent, its session, its environment nor its files."""
    token = work_until_signal(client)
    step = f'echo "working ${{EPOCHREALTIME/[.,]/}} {token}"; sleep 0.02'
    script = f"while ((SECONDS < {DAEMON_SECONDS})); do {step}; done"
    subprocess.run(["setsid", "--fork", "env", "-i", "/bin/bash", "-c", script], check=True)
    log("done")
    time.sleep(LIFETIME)


def pre_fork(client: tenure.Client) -> None:
    """A server that is guarded itself, and has one worker with the lock and one without. SIGUSR1 kills the first."""
    acquire(client, f"{NAME}-server")
    if not os.fork():
        time.sleep(LIFETIME)
    elif worker := os.fork():
        signal.signal(signal.SIGUSR1, lambda *_: os.kill(worker, signal.SIGKILL))
        log("forked")
        time.sleep(LIFETIME)
    else:
        work(acquire(client))


def relay(_: tenure.Client) -> None:
    """Forwards one connection from `RELAY_SOCKET` to the guard."""
    with socket.socket(socket.AF_UNIX) as listener, socket.socket(socket.AF_UNIX) as guard:
        listener.bind(os.environ["RELAY_SOCKET"])
        listener.listen()
        log("listening")
        application = listener.accept()[0]
        guard.connect(os.environ["TENURE_GUARD"])
        while ready := select.select([application, guard], [], [], LIFETIME)[0]:
            if not (data := ready[0].recv(4096)):
                return
            (application if ready[0] is guard else guard).sendall(data)
            log("forwarded a response" if ready[0] is guard else "forwarded a request")


def change_uid(client: tenure.Client) -> None:
    # This call loads the modules that the other user may be unable to read. It does not connect to the guard.
    client.list(selector="absent")
    os.setuid(NOBODY)
    work(acquire(client))


def before_reclaim(client: tenure.Client) -> None:
    with client.lease(NAME, holder="restarting", duration=SECONDS) as lease:
        work(lease.token)


def reclaim(client: tenure.Client) -> None:
    with client.lease(NAME, holder="restarting", duration=SECONDS, reclaim=True) as lease:
        work(lease.token)


def run(client: tenure.Client) -> None:
    due = datetime.fromtimestamp(int(os.environ["DUE"]), UTC)
    with client.once(NAME, due=due, duration=SECONDS) as attempt:
        assert attempt
        work(attempt.token)


def shards(client: tenure.Client) -> None:
    with client.shard_group(NAME, int(os.environ["COUNT"]), duration=SECONDS) as group:
        for shard in group:
            threading.Thread(target=work, args=(shard.token,)).start()


def many(client: tenure.Client) -> None:
    tokens = [acquire(client, f"{NAME}-{number}") for number in range(int(os.environ["COUNT"]))]
    log(f"holds {len(tokens)} leases")
    time.sleep(LIFETIME)


def forbidden(client: tenure.Client) -> None:
    """Also registers a request that the policy forbids. The SDK would drop its own after the rejection."""
    token = acquire(client)
    line = {"add": "0" * 32, "namespace": "forbidden", "name": NAME, "holder": "other", "kind": "lease"}
    os.write(guard_socket(), f"{json.dumps(line)}\n".encode())
    work(token)


ROLES: dict[str, Callable[[tenure.Client], None]] = {
    "lock": lambda client: work(acquire(client)),
    "permit": lambda client: work(acquire(client, limit=1)),
    "close": close_socket,
    "exec": replace_program,
    "after-exec": after_exec,
    "main-thread": exit_main_thread,
    "fork": fork,
    "daemon": start_daemon,
    "pre-fork": pre_fork,
    "relay": relay,
    "other-uid": change_uid,
    "before-reclaim": before_reclaim,
    "reclaim": reclaim,
    "run": run,
    "shards": shards,
    "many": many,
    "forbidden": forbidden,
}

if __name__ == "__main__":
    ROLES[ROLE](tenure.Client())
