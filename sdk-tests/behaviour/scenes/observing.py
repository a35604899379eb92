"""Observers name only a holder that can still renew, in the cluster that they reach now.

- `no-leader`: A revoked or quarantined lease has no leader, and is no ready node.
- `lost-contact`: A plain watch reports within 15 s that its only replica has fallen silent.
- `other-cluster`: If the address leads to another cluster, observers and node lists list again, and a plain watch says
  that its caller must. That cluster may be older or newer, or have the same revisions under another id.
"""

from __future__ import annotations

import uuid

from waiting import until

from ..checks import expect_equal
from ..driver import Driver
from ..rival import DURATION, SOON
from ..stage import Stage, scene
from ..world import Replica


def _acquire(replica: Replica, namespace: str, name: str, holder: str) -> None:
    replica.post(f"namespaces/{namespace}/leases/{name}/acquire", {"holder": holder, "duration": DURATION})


def _seen(driver: Driver, what: str) -> str | None:
    seen: str | None = driver.must("followed", what=what)["seen"]
    return seen


def _expect_seen(driver: Driver, what: str, text: str) -> None:
    until(lambda: _seen(driver, what) == text, f"the watch of the {what} shows {text!r}", SOON)


def _expect_ready(driver: Driver, ready: str, not_ready: str = "none") -> None:
    # The nodes of other cases are in the same namespace.
    def shown() -> set[str]:
        return {ready, not_ready} & set((_seen(driver, "nodes") or "").split(","))

    until(lambda: shown() == {ready}, f"{ready} is ready, and {not_ready} is not", SOON)


def _follow(driver: Driver, replica: Replica, name: str) -> None:
    """Gives an election a leader and starts a node, both with this name, and waits until the driver sees them."""
    _acquire(replica, "default", name, "first")
    # A node whose holder has its name would be freed at once by a revocation.
    _acquire(replica, "nodes", name, "first")
    for what in "leader", "nodes", "events":
        driver.must("follow", what=what, name=name)
    _expect_seen(driver, "leader", "first")
    _expect_seen(driver, "events", "watching")
    _expect_ready(driver, name)


@scene("no-leader", ["revoked", "quarantined"])
def holder_that_cannot_renew_is_not_shown(stage: Stage, state: str) -> None:
    replica, name, other = stage.world.plain, stage.lease_name(), stage.lease_name()
    driver = stage.connected(stage.direct(replica))
    _follow(driver, replica, name)
    for namespace in "default", "nodes":
        if state == "revoked":
            replica.post(f"namespaces/{namespace}/leases/{name}/revoke", {})
        else:
            replica.open(f"namespaces/{namespace}/leases/{name}?force=true", method="DELETE").close()
            _acquire(replica, namespace, name, "second")
    holder = "first" if state == "revoked" else "tenure.dev/quarantine"
    expect_equal(replica.lease(name)["holder"], holder, "the holder of the lease")
    # A watch that shows this later change has had all the earlier ones.
    _acquire(replica, "nodes", other, "other")
    _expect_ready(driver, other, name)
    _expect_seen(driver, "leader", "")
    expect_equal(driver.must("leader", name=name)["holder"], "", "the leader")


@scene("lost-contact")
def plain_watch_reports_silence(stage: Stage) -> None:
    relay, name = stage.relay(stage.world.plain), stage.lease_name()
    driver = stage.connected(stage.url(relay.host), discovery=False)
    driver.must("follow", what="events", name=name)
    _acquire(stage.world.plain, "default", name, "first")
    _expect_seen(driver, "events", "watching")
    relay.freeze()
    until(lambda: str(_seen(driver, "events")).startswith("failed"), "the watch reports lost contact", 15)


@scene("other-cluster", ["older", "newer"])
def observers_list_again(stage: Stage, age: str) -> None:
    world, name, other = stage.world, stage.lease_name(), stage.lease_name()
    first, second = world.plain, world.dev if age == "older" else world.behind_nat
    relay = stage.relay(first)
    driver = stage.connected(stage.url(relay.host), discovery=False)
    _follow(driver, first, name)
    _acquire(second, "nodes", other, "other")
    relay.open(stage.api(second))
    _expect_seen(driver, "leader", "")
    _expect_ready(driver, other, name)
    _expect_seen(driver, "events", "relist")
    _acquire(second, "default", name, "second")
    _expect_seen(driver, "leader", "second")


@scene("other-cluster")
def cluster_that_accepts_the_revision_is_known_by_its_id(stage: Stage) -> None:
    replica, name, other = stage.world.plain, stage.lease_name(), stage.lease_name()
    relay = stage.relay(replica)
    driver = stage.connected(stage.url(relay.host), discovery=False)
    _follow(driver, replica, name)
    ids = replica.get("cluster")["header"]["clusterId"].encode(), str(uuid.uuid4()).encode()
    relay.listeners.append(lambda _, link, __: setattr(link, "rewrite", lambda data: data.replace(*ids)))
    relay.break_connections()
    _expect_seen(driver, "events", "relist")
    replica.post(f"namespaces/default/leases/{name}/revoke", {"holderIsDead": True})
    _acquire(replica, "default", name, "second")
    _acquire(replica, "nodes", other, "other")
    _expect_seen(driver, "leader", "second")
    _expect_ready(driver, other)
