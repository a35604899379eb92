"""The lab's network: one bridge that connects the control plane and the nodes. It has no default route."""

from collections.abc import Iterator
from contextlib import contextmanager

from machine import ADDRESS, run

from pods.layout import CLIENT_NODE, NODES

SERVICES = "198.51.100.0/24"
PODS = "198.18.0.0/16"


def address_of(node: str) -> str:
    return f"192.0.2.{NODES.index(node) + 1}"


def pods_of(node: str) -> str:
    return f"198.18.{NODES.index(node) + 1}.0/24"


def create() -> None:
    # Without a fixed MAC address, the bridge would change it when a node is disconnected.
    _ip("link set lo up", "link add switch address 02:00:00:00:01:00 type bridge", "link set switch up")
    _ip(f"address add {ADDRESS}/24 dev switch")
    # The Corefile explains the ports.
    ports = {"OUTPUT": 5300, "PREROUTING -m statistic --mode random --probability 0.5": 5301, "PREROUTING": 5302}
    for match, port in ports.items():
        for protocol in ("udp", "tcp"):
            run(*f"iptables -t nat -A {match} -p {protocol} --dport 53 -j DNAT --to {ADDRESS}:{port}".split())


def connect(node: str, pid: int) -> None:
    """Connects a node, given a process in its network namespace."""
    _ip(f"link add {node} type veth peer name eth0 netns {pid}", f"link set {node} master switch up")
    _ip(f"route add {pods_of(node)} via {address_of(node)}")
    if node == CLIENT_NODE:
        # Scenes reach Services through this node's kube-proxy.
        _ip(f"route add {SERVICES} via {address_of(node)}")
    commands = ["link set lo up", "link set eth0 up", f"address add {address_of(node)}/24 dev eth0"]
    # The blackhole makes the address of a deleted pod silent.
    commands += [f"route add {SERVICES} dev eth0", f"route add blackhole {pods_of(node)}"]
    commands += [f"route add {pods_of(other)} via {address_of(other)}" for other in NODES if other != node]
    run("nsenter", f"--target={pid}", "--net", "ip", "-batch", "-", stdin="\n".join(commands))


def silence(node: str) -> None:
    """Drops all packets to and from a node. Its processes keep running."""
    _ip(f"link set {node} nomaster")


def restore(node: str) -> None:
    _ip(f"link set {node} master switch")


@contextmanager
def silenced(*nodes: str) -> Iterator[None]:
    try:
        for node in nodes:
            silence(node)
        yield
    finally:
        for node in nodes:
            restore(node)


def _ip(*commands: str) -> None:
    run("ip", "-batch", "-", stdin="\n".join(commands))
