#!/usr/bin/env python3
"""Runs the first command of the README, acquires a lease, and presses Ctrl-C.

The command only gets ports and a data directory of its own, because another cluster may run here.
Arguments, such as --release, go to cargo.
"""

import json
import re
import shlex
import signal
import socket
import subprocess
import sys
import tempfile
import time
import urllib.request
from contextlib import suppress
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
# The limits in seconds for the build, and for each wait after it.
BUILD_TIMEOUT, TIMEOUT = 3000, 60
# The distances from the base port, as `tenured dev --help` gives them.
REPLICAS, HEALTH, API = (0, 10, 20), 2, 3


def free_base_port() -> int:
    """Returns the first of 30 free ports, below those that the kernel hands out."""
    for base in range(7500, 9000, 30):
        with suppress(OSError):
            for port in range(base, base + 30):
                socket.create_server(("127.0.0.1", port)).close()
            return base
    sys.exit("no 30 ports in a row are free between 7500 and 9000")


def call(port: int, path: str, body: bytes | None = None) -> bytes:
    """Returns the body of an answer, which must be a success."""
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with direct.open(f"http://127.0.0.1:{port}{path}", body, TIMEOUT) as answer:
        return bytes(answer.read())


def wait_for(server: subprocess.Popen[bytes], port: int, path: str, seconds: int) -> None:
    """Waits until a page is served."""
    end = time.monotonic() + seconds
    while server.poll() is None:
        try:
            call(port, path)
            return
        except OSError as error:
            if time.monotonic() > end:
                sys.exit(f"port {port} does not serve {path} within {seconds} s: {error}")
            time.sleep(0.2)
    sys.exit(f"the command has ended with {server.returncode} before it was ready")


def main() -> None:
    """Fails unless all three replicas show the lease, and the command ends well."""
    command, base = re.findall(r"```console\n(.*)", (ROOT / "README.md").read_text())[0], free_base_port()
    command = command.replace("cargo run", shlex.join(["cargo", "run", *sys.argv[1:]]))
    print(command, flush=True)
    with tempfile.TemporaryDirectory() as data:
        server = subprocess.Popen([*shlex.split(command), f"--base-port={base}", f"--data-dir={data}"], cwd=ROOT)
        try:
            wait_for(server, base + HEALTH, "/metrics", BUILD_TIMEOUT)
            for replica in REPLICAS:
                wait_for(server, base + replica + HEALTH, "/readyz", TIMEOUT)
            # Cargo has replaced itself with the server.
            program = Path(f"/proc/{server.pid}/exe").read_bytes()
            assert b"tenure.v1.LeaseService" in program
            assert not re.search(rb"TENURE_FAILPOINT|bug_hung_leader_stays", program), "it has failpoints or bugs"
            path = "/v1/namespaces/default/leases/job"
            granted = json.loads(call(base + API, f"{path}/acquire", b'{"holder": "me", "duration": "600s"}'))
            for replica in REPLICAS:
                shown = json.loads(call(base + replica + API, path))
                assert shown["lease"]["token"] == granted["granted"]["lease"]["token"], (shown, granted)
            server.send_signal(signal.SIGINT)
            assert server.wait(TIMEOUT) == 0, f"Ctrl-C ends the command with {server.returncode}"
        finally:
            server.kill()
            server.wait()


if __name__ == "__main__":
    main()
