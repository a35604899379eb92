"""Measures moves of an address: measure_address.py address|moves COUNT. bench/postgresql.sh runs it."""

import itertools
import random
import select
import socket
import statistics
import sys
import time

from candidates import ADDRESSES, FAULTS, Candidates, owner
from hosts import Replicas, three_hosts
from lab import start

ECHO = """
import socket, sys
port = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)
port.bind(("::", 7))
while True:
    port.sendto(sys.argv[1].encode(), port.recvfrom(1)[1])
"""


def faults(candidates: Candidates, count: int) -> None:
    for fault in itertools.islice(itertools.cycle(FAULTS), count):
        candidates.suffer(fault)
        time.sleep(random.uniform(1, 3))
    gaps = candidates.gaps
    print(f"{candidates.overlaps} times on two hosts in {count} faults, with {len(gaps)} moves of the two addresses")
    print(f"on no host for {min(gaps):.1f} to {max(gaps):.1f} s")


def silence(candidates: Candidates, address: str) -> float:
    """Returns the milliseconds from the last answer of one host to the first of the next, asking every 2 ms."""
    old, last = owner(candidates.hosts).name.encode(), None
    with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_DGRAM) as port:
        for _ in range(10_000):
            port.sendto(b"?", (address, 7))
            time.sleep(0.002)
            while select.select([port], [], [], 0)[0]:
                if port.recv(16) != old:
                    return 1000 * (time.monotonic() - last)
                if last is None:
                    start("yield", "tenure", "yield", candidates.name)
                last = time.monotonic()
    raise TimeoutError(f"{address} has not moved")


def moves(candidates: Candidates, count: int) -> None:
    for host in candidates.hosts:
        start("echo", *host.enter, "python", "-c", ECHO, host.name)
    for address in sorted(ADDRESSES):
        times = []
        for _ in range(count):
            time.sleep(random.uniform(1, 2))
            times.append(silence(candidates, address))
        print(f"{address}: median {statistics.median(times):.0f} ms, at most {max(times):.0f} ms in {count} yields")


if __name__ == "__main__":
    with Replicas():
        {"address": faults, "moves": moves}[sys.argv[1]](Candidates(three_hosts(), "bench"), int(sys.argv[2]))
