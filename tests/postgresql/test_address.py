"""`tenure elect` with an address, a check and HAProxy, on hosts with one bridge (docs/address.md)."""

import json
import signal
import socket

import pytest
from candidates import ADDRESSES, FAULTS, FLAGS, Candidates, owner
from hosts import HAS_IPV6, Replicas, three_hosts
from lab import FILES, attempt, blocks, log_of, run, start
from waiting import until


@pytest.fixture(scope="module")
def replicas():
    with Replicas() as replicas:
        yield replicas


@pytest.fixture
def hosts(replicas):
    yield three_hosts()
    for host in three_hosts():
        host.signal(signal.SIGKILL)
        host.connect()
        host.run_ip("address flush dev eth0 dynamic")


def page(url):
    return attempt("curl", "-fsm", "5", url).stdout


def status(url):
    return attempt("curl", "-sm", "5", "-o", "/dev/null", "-w", "%{http_code}", url).stdout


def test_no_fault_leaves_the_address_on_two_hosts(hosts):
    # Nothing is sent to these addresses, so only an announcement can correct the entries.
    for address in ADDRESSES:
        run("ip", "neighbour", "replace", address, "dev", "lan", "lladdr", "02:00:00:00:00:99", "nud", "stale")
    candidates = Candidates(hosts, "faults")
    for fault in (*FAULTS, "stop"):
        candidates.suffer(fault)
        until(candidates.is_known_to_the_neighbour, "the neighbour knows the new host")
    until(lambda: len(candidates.gaps) + candidates.overlaps >= 4 * len(ADDRESSES), "all moves are recorded")
    assert candidates.overlaps == 0
    if HAS_IPV6:
        for host in hosts:
            start("observer", *host.enter, "tenure", "elect", "faults", "--observe", "--listen", "[::]:4040")
            assert "src fd00::100" not in host.run_ip("route get fd00::1")
            assert "expires" not in host.run_ip("-6 route")
        until(lambda: status("http://[fd00::100]:4040/leader") == "503", "the address of IPv6 answers")

    for host in hosts:
        host.run_ip("address replace 10.0.0.100/24 dev eth0 valid_lft 9 preferred_lft 9")
    until(lambda: candidates.overlaps, "the record shows an overlap that was made on purpose")


def test_the_address_and_haproxy_follow_a_check_a_yield_and_a_link(hosts):
    hosts = hosts[:2]
    for host in hosts:
        (FILES / host.name).mkdir()
        (FILES / host.name / "ready").write_text(host.name)
        start("web", *host.enter, "python", "-m", "http.server", "8080", "-d", host.name)
        start(f"web-{host.name}", *host.enter, "sh", "-c", blocks("address.md", "sh")[0])
    head = "defaults\n mode http\n timeout connect 5s\n timeout client 5s\n timeout server 5s\n timeout check 5s\n"
    head += "frontend all\n bind 127.0.0.1:80\n default_backend web\n"
    (FILES / "haproxy.cfg").write_text(head + blocks("address.md", "text")[0])
    start("haproxy", "haproxy", "-n", "50", "-f", "haproxy.cfg")

    def serves(host):
        fronts = ("10.0.0.100:8080", "127.0.0.1", "127.0.0.1")
        until(lambda: all(page(f"http://{it}/ready") == host.name for it in fronts), f"{host.name} serves")

    first = owner(hosts, addresses={"10.0.0.100"})
    (second,) = set(hosts) - {first}
    serves(first)
    (FILES / first.name / "ready").unlink()
    serves(second)
    assert "the check failed (exit status: 22) curl" in log_of(f"web-{first.name}")
    assert status(f"http://{first.ip}:4040/leader") == "503" and "10.0.0.100" not in first.addresses()
    until(lambda: page(f"http://{first.ip}:4040/livez") == page(f"http://{second.ip}:4040/"), "both name the leader")

    (FILES / first.name / "ready").write_text(first.name)
    until(lambda: waiters("web") == 1, "it campaigns again")
    run("tenure", "yield", "web")
    serves(first)
    until(lambda: waiters("web") == 1, "the other campaigns again")
    (FILES / second.name / "ready").unlink()
    until(lambda: waiters("web") == 0, "it has left the queue")
    run("ip", "link", "set", first.name, "down")
    until(lambda: "eth0 has no link" in log_of(f"web-{first.name}"), "it steps down")
    until(lambda: "10.0.0.100" not in first.addresses(), "the address is gone")


def waiters(name):
    return json.loads(page(f"http://10.0.0.1:17413/v1/namespaces/default/leases/{name}"))["lease"].get("waiters", 0)


@pytest.mark.parametrize(
    ("without", "flags", "error"),
    [
        ("net_admin", " ".join(FLAGS), "CAP_NET_ADMIN"),
        ("net_raw", " ".join(FLAGS), "CAP_NET_RAW"),
        ("", "--address 10.0.0.100/24 --dev eth9", "eth9: there is no such device"),
        ("", "--address 10.0.0.100/24", "--dev"),
        ("", "--address 10.0.0.100/24 --dev eth0 --duration 5s", "at least 6"),
        ("", "--address 10.0.0.11/24 --dev eth0 --duration 6s", "something else keeps 10.0.0.11"),
        ("", "--listen 10.0.0.12:4040", "change --listen"),
        ("", "--check=", "would always succeed"),
    ],
)
def test_a_mistake_fails_at_the_start(hosts, without, flags, error):
    rights = ["setpriv", f"--bounding-set=-{without}", f"--inh-caps=-{without}"] if without else []
    done = attempt(*hosts[0].enter, *rights, "tenure", "elect", "mistake", *flags.split())
    assert done.returncode == 2 and error in done.stderr and "campaigning" not in done.stderr, done.stderr
    assert hosts[0].ip in hosts[0].addresses()


def test_health_goes_by_the_clock_of_the_lease_in_an_outage(replicas):
    for port, duration in ((4041, "10m"), (4042, "4s")):
        flags = ["--holder", 'a "b"', "--duration", duration, "--timeout", "2s", "--listen", f"127.0.0.1:{port}"]
        start("outage", "tenure", "elect", f"outage-{port}", *flags)
        until(lambda port=port: status(f"http://127.0.0.1:{port}/leader") == "200", "it leads")
    for node in (1, 2, 3):
        replicas.kill(node)
    until(lambda: page("http://127.0.0.1:4042/livez") == '{"name":""}\n', "the short lease has no known leader")
    assert status("http://127.0.0.1:4042/leader") == "503" and status("http://127.0.0.1:4042/other") == "404"
    idle = [socket.create_connection(("127.0.0.1", 4041)) for _ in range(140)]
    assert json.loads(page("http://127.0.0.1:4041/leader")) == {"name": 'a "b"'}
    assert idle[0].recv(1) == b""
