"""Candidates for an address, their faults, and a record of which hosts had it."""

import signal
import subprocess
import threading
import time

from hosts import HAS_IPV6, Host
from lab import run, start
from waiting import until

PREFIXED = ["10.0.0.100/24", "fd00::100/64"] if HAS_IPV6 else ["10.0.0.100/24"]
ADDRESSES = {it.partition("/")[0] for it in PREFIXED}
FLAGS = (*(f"--address={it}" for it in PREFIXED), "--dev", "eth0", "--duration", "6s")
FAULTS = ("kill", "freeze", "partition")


def owner(hosts: list[Host], but: Host | None = None, addresses: set[str] = ADDRESSES) -> Host:
    """Waits until a host has the addresses."""
    others = [host for host in hosts if host is not but]
    return until(lambda: next((it for it in others if addresses <= it.addresses()), None), "a host has the address")


class Candidates:
    """One candidate on each host. One socket hears the changes of all hosts, so they are in the kernel's order."""

    def __init__(self, hosts: list[Host], name: str) -> None:
        self.hosts, self.name, self.processes = hosts, name, {}
        # The times that an address came to a second host, and the seconds for which it was on none.
        self.overlaps, self.gaps = 0, []
        self._monitor = subprocess.Popen(["ip", "-o", "monitor", "address", "all-nsid"], stdout=-1, text=True)
        self._hears = threading.Event()
        threading.Thread(target=self._record, daemon=True).start()
        until(lambda: hosts[0].run_ip("address replace 127.0.0.2 dev lo") or self._hears.is_set(), "the monitor hears")
        for host in hosts:
            self.start(host)

    def _record(self) -> None:
        owners, removed = {address: set() for address in ADDRESSES}, {}
        for line in self._monitor.stdout:
            self._hears.set()
            host = line.partition("]")[0]
            for address in (it for it in ADDRESSES if f" {it}/" in line):
                if "Deleted" in line:
                    owners[address].discard(host)
                    removed[address] = time.monotonic()
                elif host not in owners[address]:
                    self.overlaps += len(owners[address])
                    owners[address].add(host)
                    if address in removed:
                        self.gaps.append(time.monotonic() - removed.pop(address))

    def start(self, host: Host) -> None:
        self.processes[host] = start(host.name, *host.enter, "tenure", "elect", self.name, *FLAGS)

    def suffer(self, fault: str) -> None:
        """Strikes the owner, waits for the next one, and ends the fault."""
        host = owner(self.hosts)
        process = self.processes[host]
        if fault == "partition":
            host.cut_off()
        else:
            process.send_signal({"kill": signal.SIGKILL, "freeze": signal.SIGSTOP, "stop": signal.SIGTERM}[fault])
        owner(self.hosts, but=host)
        host.connect()
        if fault == "freeze":
            process.send_signal(signal.SIGCONT)
        elif fault != "partition":
            process.wait(60)
            self.start(host)

    def is_known_to_the_neighbour(self) -> bool:
        mac = owner(self.hosts).mac
        return all(mac in run("ip", "neighbour", "show", address) for address in ADDRESSES)
