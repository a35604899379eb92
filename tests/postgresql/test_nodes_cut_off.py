"""A primary is cut off from Tenure at each call of a turn of Patroni's loop. It must stop before its key passes on.

The times are those of the guide, under which three calls without an answer outlast the ttl.
"""

import itertools
import logging
import re
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager

import psycopg2
import pytest
from behaviour.relay import PORT, Relay
from cluster import ONE, Cluster
from foundings import recover
from nodes import Loopback, Node
from patroni.dcs import get_dcs
from tenure import Client
from waiting import until

TIMES = {"ttl": 20, "loop_wait": 2, "retry_timeout": 9}
# The calls of a turn in which the primary finds its records deleted, with the name of each key.
FULLEST_TURN = [
    "GET leases",
    "PUT initialize",
    "GET leases",
    "PUT config",
    "GET leases",
    "POST leader",
    "PUT status",
    "GET leases",
    "PUT sync",
    "POST member",
]
RECORDS = ("initialize", "config", "status", "sync")
REQUEST = re.compile(rb"(GET|PUT|POST) /v1/(renew|namespaces/patroni/leases)")
KEY = re.compile(rb"service\.\w+\.(member|[a-z]+)")


@pytest.fixture
def replica():
    with Cluster(ONE) as replica:
        yield replica
        # Patroni never closes a store, so their watches go on and would complain.
        logging.disable()


class Scene:
    """A primary alone in its scope, behind a relay, and a rival that asks the replica itself for the leader key."""

    def __init__(self, replica, relay):
        host = Loopback()
        self.replica, self.relay, self.scope, self.calls = replica, relay, host.name, []
        self._is_last = None
        relay.listeners.append(self._note)
        section = {"hosts": f"{relay.host}:{PORT}", "discovery": False}
        self.node = Node(host, {"tenure": section}, TIMES, self.scope)
        self.rival = get_dcs({"scope": self.scope, "name": "rival", **TIMES, "tenure": {"hosts": replica.urls}})

    def await_primary(self):
        until(lambda: self.node.get("primary") and self.rival.get_cluster().sync.leader, "the node leads", 180, 0.5)

    def cut_off_when(self, is_last):
        """Lets the link go silent at the first call with which `is_last` is true of the calls from now on."""
        self.calls, self._is_last = [], is_last

    def cut_off_in_fullest_turn(self, number):
        def delete_records(_relay, _link, data):
            if self._is_last is None and self.calls[-1:] == FULLEST_TURN[-1:] and REQUEST.match(data):
                with Client(self.replica.urls, namespace="patroni") as client:
                    for record in RECORDS:
                        assert client.delete(f"service.{self.scope}.{record}")
                self.cut_off_when(lambda calls: len(calls) == number)

        self.relay.listeners.insert(0, delete_records)

    def _note(self, relay, _link, data):
        if not (request := REQUEST.match(data)):
            return
        method = request[1].decode()
        key = "leases" if method == "GET" else "queue" if b'"waitFor"' in data else KEY.search(data)[1].decode()
        self.calls.append(f"{method} {key}")
        if self._is_last and self._is_last(self.calls):
            self._is_last, self.calls_until_cut = False, list(self.calls)
            relay.freeze()

    def is_writable_when_the_key_passes_on(self):
        with closing(psycopg2.connect(self.node.dsn)) as session:
            session.autocommit = True
            until(self.rival.attempt_to_acquire_leader, "the rival has the key", 90, 0.05)
            try:
                session.cursor().execute("CREATE TABLE late ()")
            except psycopg2.OperationalError:
                return False
            return True


relay_numbers = itertools.count(1)


def address_of(replica):
    host, port = replica.address(1, "kube").split(":")
    return host, int(port)


@contextmanager
def scenes(replica, count):
    made = [Scene(replica, Relay(f"127.0.2.{next(relay_numbers)}").open(address_of(replica))) for _ in range(count)]
    try:
        for scene in made:
            scene.await_primary()
        yield made
    finally:
        for scene in made:
            scene.node.stop()
            scene.relay.close()


def writable_ones(made):
    with ThreadPoolExecutor(len(made)) as threads:
        outcomes = list(threads.map(Scene.is_writable_when_the_key_passes_on, made))
    return [scene.calls_until_cut for scene, is_writable in zip(made, outcomes, strict=True) if is_writable]


def test_the_primary_stops_in_time_whichever_call_of_a_turn_is_its_last(replica):
    with scenes(replica, len(FULLEST_TURN)) as made:
        for number, scene in enumerate(made, 1):
            scene.cut_off_in_fullest_turn(number)
            # The demotions must not all compete for the processors, and none may end before its session is open.
            time.sleep(6 / len(made))
        assert writable_ones(made) == []
        for number, scene in enumerate(made, 1):
            assert scene.calls_until_cut == FULLEST_TURN[:number]


def test_the_primary_stops_in_time_wherever_in_a_quarantine_it_is_cut_off(replica):
    with scenes(replica, 4) as made:
        first_read, late_read, entering, claiming = made
        # A relay needs its replica whenever it is open.
        for scene in made:
            scene.relay.close()
        recover(replica)
        recovered = time.monotonic()
        first_read.cut_off_when(lambda calls: calls[-1] == "GET leases")
        late_read.cut_off_when(lambda calls: calls[-1] == "GET leases" and time.monotonic() - recovered > 12)
        entering.cut_off_when(lambda calls: calls[-1] == "POST queue")
        claiming.cut_off_when(lambda calls: "POST queue" in calls[:-1])
        for scene in made:
            scene.relay.open(address_of(replica))
        assert writable_ones(made) == []
        assert claiming.calls_until_cut[-2:] == ["POST queue", "POST leader"]
