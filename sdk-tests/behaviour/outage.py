"""An outage after which a hold still lasts at the cluster, although its holder has given it up."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

from waiting import until

from .checks import expect_equal
from .relay import Relay
from .rival import SOON
from .stage import Stage
from .world import Replica

# The duration of a lease that is to be lost, in seconds.
SHORT = 4
# The timeout of the client. An outage goes on for longer after the loss, so that a single call does not outlast it.
TIMEOUT = 3
AFTER_LOSS = TIMEOUT + 1.5


def granted_token(replica: Replica, name: str) -> int:
    """Waits until a lease is held and renewed, so that its holder knows of it, and returns the token."""

    def renewed() -> int:
        lease = replica.lease(name)
        is_renewed = lease.get("state") == "HELD" and lease["renewTime"] != lease["acquireTime"]
        return int(lease["token"]) if is_renewed else 0

    return until(renewed, f"{name} is held and renewed", SOON)


@contextlib.contextmanager
def outage(stage: Stage, relay: Relay, token: int) -> Iterator[None]:
    """Closes the relay for a block, and extends the hold so that only a release ends it during the case."""
    stage.world.plain.post("renew", {"items": [{"token": token, "duration": "600s"}]})
    relay.close()
    yield
    relay.open(stage.api(stage.world.plain))


def expect_resumed(replica: Replica, name: str, token: int) -> None:
    """Fails unless the hold is released, and the lease is then granted again."""
    until(lambda: int(replica.lease(name).get("token", 0)) > token, f"{name} is granted again after the outage", SOON)
    holds = replica.get(f"namespaces/default/leases/{name}/history")["holds"]
    reasons = [hold.get("endReason") for hold in holds if int(hold["token"]) == token]
    expect_equal(reasons, ["RELEASED"], "the end of the hold that was given up")
