"""Names, their addresses, and the discovery of replicas.

- `dead-address`: The only URL is a name whose first address refuses connections, or drops packets. An acquire succeeds,
  also with TLS and a certificate for the name.
- `frozen-address`: The address of the name that is in use stops answering. A lease of 10 s is kept through the other
  one. A new client, whose first address accepts and never answers, acquires too.
- `moved-name`: A name gets another address, and the old one closes or freezes. A lease of 10 s is kept.
- `slow-names`: With a name server that needs 4 s for each answer, an acquire with a timeout of 30 s succeeds.
- `silent-names`: The name server stops answering, and the connection breaks. A lease of 10 s is kept through the last
  good address.
- `underscore`: A host with an underscore is reached, or the failure says `underscore`.
- `discovery`: With `discovery`, a client that was given one replica keeps its lease when that replica goes away. It
  uses no advertised address at which another cluster answers, and none at all without the option.
"""

from __future__ import annotations

from waiting import until

from ..checks import expect
from ..driver import Driver
from ..stage import HOLD, PATIENT_MS, Stage, scene
from ..world import Replica

# This is longer than an SDK waits for one replica, and shorter than a resolver waits for a name server.
SLOW_ANSWER = 4


def reach(stage: Stage, host: str, replica: Replica) -> Driver:
    """Returns a driver whose only URL has this host."""
    return stage.connected(stage.url(host, tls=replica.tls is not None), **stage.credentials(replica))


@scene("dead-address", ["plain", "secure"])
def next_address_is_tried(stage: Stage, kind: str) -> None:
    replica, driver = getattr(stage.world, kind), stage.driver()
    for dead in stage.relay(), stage.relay().drop_packets():
        url = stage.url(stage.name(dead, stage.relay(replica)).host, tls=kind == "secure")
        driver.must("connect", urls=[url], timeout_ms=20_000, **stage.credentials(replica))
        driver.must("acquire", name=stage.lease_name())


@scene("frozen-address", ["plain", "secure"])
def lease_is_kept_through_another_address(stage: Stage, kind: str) -> None:
    replica = getattr(stage.world, kind)
    relays = [stage.relay(replica), stage.relay(replica)]
    driver = reach(stage, stage.name(*relays).host, replica)
    name = stage.hold(driver)
    in_use, other = sorted(relays, key=lambda relay: -relay.bytes_from_clients)
    in_use.freeze()
    stage.expect_kept(driver, replica, name)

    url = stage.url(stage.name(in_use, other).host, tls=kind == "secure")
    driver.must("connect", urls=[url], timeout_ms=20_000, **stage.credentials(replica))
    driver.must("acquire", name=stage.lease_name())


@scene("moved-name", ["close", "freeze"])
def lease_follows_the_name(stage: Stage, fault: str) -> None:
    replica = stage.world.plain
    old, new = stage.relay(replica), stage.relay(replica)
    host = stage.name(old)
    driver = reach(stage, host.host, replica)
    name = stage.hold(driver)
    host.addresses = [new.host]
    getattr(old, fault)()
    stage.expect_kept(driver, replica, name)


@scene("slow-names")
def lookup_outlasts_an_attempt(stage: Stage) -> None:
    host = stage.name(stage.relay(stage.world.plain))
    host.delay = SLOW_ANSWER
    reach(stage, host.host, stage.world.plain).must("acquire", name=stage.lease_name())


@scene("silent-names")
def last_good_address_is_used(stage: Stage) -> None:
    replica = stage.world.plain
    relay = stage.relay(replica)
    host = stage.name(relay)
    driver = reach(stage, host.host, replica)
    name = stage.hold(driver)
    host.is_silent = True
    relay.break_connections()
    stage.expect_kept(driver, replica, name)


@scene("underscore")
def host_is_reached_or_the_underscore_is_named(stage: Stage) -> None:
    host = stage.name(stage.relay(stage.world.plain), label="shop_tenure").host
    error = stage.driver().first_error(stage.lease_name(), urls=[stage.url(host)], timeout_ms=PATIENT_MS)
    expect(error is None or "underscore" in error.lower(), f"the failure does not name the underscore: {error}")


def hold_until_renewed(stage: Stage, driver: Driver, replica: Replica) -> str:
    """Returns the name of a lease after its first renewal, by which a client has had the time to discover."""
    name = stage.hold(driver)
    granted = replica.lease(name)["renewTime"]
    until(lambda: replica.lease(name)["renewTime"] != granted, "the lease is renewed", HOLD)
    return name


@scene("discovery")
def lease_is_kept_through_a_discovered_replica(stage: Stage) -> None:
    replica = stage.world.discoverable
    relay = stage.relay(replica)
    driver = stage.connected(stage.url(relay.host), discovery=True)
    name = hold_until_renewed(stage, driver, replica)
    relay.close()
    stage.expect_kept(driver, replica, name)


@scene("discovery", ["switched off", "another cluster"])
def advertised_address_is_not_used(stage: Stage, why: str) -> None:
    wanted = why == "another cluster"
    replica = stage.world.behind_nat if wanted else stage.world.discoverable
    relay = stage.relay(replica)
    driver = stage.connected(stage.url(relay.host), discovery=wanted, timeout_ms=5000)
    hold_until_renewed(stage, driver, replica)
    relay.close()
    driver.must_fail("acquire", name=stage.lease_name())
