"""Hosts in network namespaces on one bridge. The test is their neighbour 10.0.0.1, where the replicas listen, too."""

import json
import os
import signal
from functools import cache

from cluster import FAILOVERS, Cluster
from lab import run, send

HAS_IPV6 = os.path.exists("/proc/net/if_inet6")


class Host:
    def __init__(self, number: int) -> None:
        self.name, self.ip, self.mac = f"host{number}", f"10.0.0.1{number}", f"02:00:00:00:00:1{number}"
        self.enter = ("nsenter", f"--net=/run/netns/{self.name}")
        run("ip", "netns", "add", self.name)
        run(*f"ip link add {self.name} up master lan type veth peer eth0 address {self.mac} netns {self.name}".split())
        for words in ("link set lo up", "link set eth0 up", f"address add {self.ip}/24 dev eth0"):
            self.run_ip(words)
        if HAS_IPV6:
            self.run_ip(f"address add fd00::1{number}/64 dev eth0 nodad")

    def run_ip(self, words: str) -> str:
        return run(*self.enter, "ip", *words.split())

    def addresses(self) -> set[str]:
        return {it["local"] for device in json.loads(self.run_ip("-j address")) for it in device["addr_info"]}

    def signal(self, which: signal.Signals) -> None:
        """Signals every process of the host. The second round finds those that were born in the first."""
        for _ in range(2):
            send(map(int, run("ip", "netns", "pids", self.name).split()), which)

    def cut_off(self) -> None:
        """Drops all packets, while the host keeps its link."""
        run("ip", "link", "set", self.name, "nomaster")

    def connect(self) -> None:
        run("ip", "link", "set", self.name, "up", "master", "lan")


@cache
def three_hosts() -> list[Host]:
    run("ip", "link", "add", "lan", "up", "address", "02:00:00:00:00:01", "type", "bridge")
    run("ip", "address", "add", "10.0.0.1/24", "dev", "lan")
    if HAS_IPV6:
        run("ip", "address", "add", "fd00::1/64", "dev", "lan", "nodad")
    return [Host(number) for number in (1, 2, 3)]


class Replicas(Cluster):
    """Three replicas that the hosts reach, and that later commands find in the environment."""

    def __init__(self) -> None:
        super().__init__(FAILOVERS, {"insecure": True}, host="10.0.0.1")
        three_hosts()
        self.section = {"tenure": {"hosts": self.urls}}
        os.environ["TENURE_ENDPOINTS"] = self.env["TENURE_ENDPOINTS"]
