"""New credentials and addresses for a running primary, on a replica with TLS and the shipped policy."""

import logging
import shutil
import signal
import threading
import uuid
from contextlib import closing

import psutil
import pytest
from behaviour.relay import PORT, Relay
from cluster import ONE, Cluster
from foundings import back_up, restore
from lab import ROOT, run
from patroni.dcs import get_dcs
from store_cluster import StoreCluster
from waiting import until

TIMES = {"ttl": 300, "loop_wait": 10, "retry_timeout": 60}
IN_USE = "The new tenure section is in use"


@pytest.fixture(scope="module")
def replica():
    replica = StoreCluster(ROOT / "packaging/patroni/policy.toml", ONE)
    replica.settings["security.crl"] = replica.secrets / "ca.crl"
    replica.tenured("cert revoke")
    replica.add_certificate("admin")
    with replica:
        yield replica
        # Patroni never closes a store, so their watches go on and would complain.
        logging.disable()


@pytest.fixture(autouse=True)
def all_messages(caplog):
    logging.disable(logging.NOTSET)
    caplog.set_level(logging.INFO)


class Primary:
    def __init__(self, section):
        self.scope = f"s{uuid.uuid4().hex}"
        self.store = get_dcs({"scope": self.scope, "name": "a", **TIMES, "tenure": dict(section)})
        assert self.store.attempt_to_acquire_leader() and self.store.touch_member({})
        self._token = self.store.get_cluster().leader.session

    def reload(self, section):
        self.store.reload_config({**TIMES, "tenure": section})

    def assert_keeps_its_hold(self):
        assert self.store.update_leader(self.store.get_cluster(), 7) and self.store.touch_member({})
        assert self.store.get_cluster().leader.session == self._token


def restart(replica):
    """Ends all connections, and makes the replica read its files."""
    replica.kill(1)
    replica.start(1)
    replica.wait_until_ready()


def without_user(replica):
    return {key: replica.section[key] for key in ("hosts", "cacert")}


def only_token(replica, file):
    """Makes a token that ends all others once the replica reads its files."""
    (replica.secrets / "tokens.toml").unlink()
    return replica.add_token("patroni", file)


def new_token(replica, folder):
    old = replica.add_token("patroni", "old")
    restart(replica)
    yield without_user(replica) | {"token": old}
    yield without_user(replica) | {"token": only_token(replica, "new")}


def new_token_file(replica, folder):
    next(new_token(replica, folder))
    yield without_user(replica) | {"token_file": f"{replica.secrets}/old"}
    only_token(replica, "new")
    yield without_user(replica) | {"token_file": f"{replica.secrets}/new"}


def token_file_in_place(replica, folder):
    yield (section := next(new_token_file(replica, folder)))
    only_token(replica, "old")
    yield section


def certificate_in_place(replica, folder):
    yield replica.section
    replica.tenured("cert revoke tenure-ca/user-patroni.pem")
    replica.add_certificate("patroni")
    yield replica.section


def new_certificate(replica, folder):
    yield replica.section | {key: shutil.copy(replica.section[key], folder) for key in ("cert", "key")}
    yield list(certificate_in_place(replica, folder))[1]


def new_cacert(replica, folder):
    yield replica.section | {"cacert": (old := shutil.copy(replica.section["cacert"], folder))}
    shutil.copy(another_authority(folder), old)
    yield replica.section


def new_hosts(replica, folder):
    host, port = replica.address(1, "kube").split(":")
    with closing(Relay(host).open((host, int(port)))):
        yield replica.section | {"hosts": f"{host}:{PORT}", "discovery": False}
    yield replica.section


def another_authority(folder):
    run("tenured", "cert", "init", cwd=folder)
    return f"{folder}/tenure-ca/ca.pem"


@pytest.mark.parametrize(
    "change",
    [new_token, new_token_file, token_file_in_place, new_certificate, certificate_in_place, new_cacert, new_hosts],
)
def test_the_primary_keeps_its_hold_when_the_old_section_stops_working(replica, tmp_path, change):
    sections = change(replica, str(tmp_path))
    primary = Primary(next(sections))
    primary.reload(next(sections))
    # Only now does the replica accept a new token, and at the same moment it refuses the old one.
    restart(replica)
    primary.assert_keeps_its_hold()

    standby = get_dcs({"scope": primary.scope, "name": "b", **TIMES, "tenure": dict(replica.section)})
    primary.store.watch(None, 0)
    until(lambda: standby.set_config_value(f'"{uuid.uuid4()}"') and primary.store.watch(None, 1), "the watch works")


@pytest.mark.parametrize("in_between", ["", "not-known-yet"])
def test_a_call_waits_for_a_token_file_that_is_being_replaced(replica, tmp_path, in_between):
    primary = Primary(next(new_token_file(replica, tmp_path)))
    (replica.secrets / "old").write_text(in_between)

    def finish():
        only_token(replica, "old")
        replica.processes[1].send_signal(signal.SIGHUP)

    threading.Timer(1, finish).start()
    primary.assert_keeps_its_hold()


BROKEN = {
    "no section": (lambda it, _: None, "is invalid"),
    "a text": (lambda it, _: "hosts", "is invalid"),
    "an unknown key": (lambda it, _: it | {"host": "tenure-1"}, "'host' is unknown"),
    "no hosts": (lambda it, _: it | {"hosts": []}, "hosts must list"),
    "a missing certificate": (lambda it, folder: it | {"cert": f"{folder}/missing.pem"}, "missing.pem"),
    "a wrong token": (lambda it, _: it | {"token": "wrong"}, "CREDENTIALS_INVALID"),
    "a missing token_file": (lambda it, folder: it | {"token_file": f"{folder}/missing.txt"}, "missing.txt"),
    "another authority": (lambda it, folder: it | {"cacert": another_authority(folder)}, "does not work"),
    "a closed port": (lambda it, _: it | {"hosts": it["hosts"].split(":")[0] + ":17499"}, "does not work"),
    "a user who may only read": (
        lambda it, _: it | {key: it[key].replace("user-patroni", "user-admin") for key in ("cert", "key")},
        "does not work",
    ),
    "another namespace": (lambda it, _: it | {"lease_namespace": "patroni-shop"}, "lease_namespace stays patroni"),
}


@pytest.mark.parametrize("fault", BROKEN)
def test_a_broken_section_is_reported_and_the_working_one_stays(replica, tmp_path, caplog, fault):
    broken, message = BROKEN[fault]
    primary = Primary(replica.section)
    primary.reload(broken(replica.section, tmp_path))
    until(lambda: any(message in line and "stays" in line for line in caplog.messages), "the log has the cause", 30)
    primary.assert_keeps_its_hold()
    assert IN_USE not in caplog.text
    primary.reload(replica.section)


def test_reloads_leave_no_threads_and_connections_behind(replica, caplog):
    def resources():
        own = [it for it in threading.enumerate() if it.name.startswith("tenure-")]
        # The stores of other tests keep their watches, but their other connections close.
        return len(own), len(psutil.Process().net_connections())

    primary = Primary(replica.section)
    threads, connections = resources()
    for turn in range(1, 21):
        primary.reload(replica.section | {"token": "wrong"})
        primary.reload(replica.section | {"discovery": bool(turn % 2)})
        until(lambda turn=turn: caplog.text.count(IN_USE) == turn, "the section is in use", 30, 0.01)
        primary.assert_keeps_its_hold()
    until(lambda: (now := resources())[0] <= threads and now[1] <= connections + 2, "all is closed", 15)


def test_a_reload_changes_neither_the_namespace_nor_the_cluster_while_that_answers(caplog):
    with Cluster(ONE) as own, Cluster(ONE) as other:
        primary = Primary({"hosts": own.urls})
        primary.reload({"hosts": own.urls, "lease_namespace": "other", "discovery": False})
        until(lambda: IN_USE in caplog.text, "the other keys are in use", 30)
        primary.assert_keeps_its_hold()

        primary.reload({"hosts": other.urls})
        until(lambda: "another Tenure cluster" in caplog.text, "the section is refused", 30)
        primary.assert_keeps_its_hold()

        restore(other, back_up(own))
        own.kill(1)
        primary.reload({"hosts": other.urls})
        seen = primary.store.get_cluster()
        assert seen.leader.name == "a" and primary.store.update_leader(seen, 8)
