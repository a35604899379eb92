"""Leases that are acquired again after each loss: those of nodes and of members."""

from __future__ import annotations

import asyncio
import itertools
import socket
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Any

from .._errors import Misuse, Refused, TenureError
from .._info import LeaseInfo, Node, is_live
from .._names import digest, safe_name, unique_holder
from .acquire import DEFAULT_DURATION, LeaseOptions, Spec, campaign
from .bid import refuse_share
from .hold import Hold
from .options import checked
from .pacing import SILENCES_UNTIL_SLOW
from .renewal_policy import rejoin_delay
from .runtime import log, random
from .session import Session

NODES_NAMESPACE = "nodes"
_GROUP_LABEL = "tenure.dev/group"


def election_spec(namespace: str, name: str, options: Mapping[str, Any]) -> Spec:
    """Describes the lease of an election."""
    options = checked(options, LeaseOptions)
    refuse_share(options, "an election")
    if options.get("reclaim"):
        raise Misuse("an election cannot reclaim, because two candidates would lead; leave reclaim out")
    if "release_on_error" in options:
        raise Misuse("an election's lease always expires if its work raises; leave release_on_error out")
    labels = {**options.get("labels", {}), "tenure.dev/kind": "election"}
    return Spec(namespace, name, {**options, "labels": labels})


def _presence_timing(duration: float, renewals: int) -> dict[str, Any]:
    """Returns the times of a lease that protects no work, and so needs almost no time to stop."""
    return {"duration": duration, "stop_before": min(duration / 20, 0.25), "renew_every": round(duration, 3) / renewals}


def heartbeat_spec(node: str, options: Mapping[str, Any]) -> Spec:
    """Describes the lease of a node. The default times are those of the kubelet."""
    options = checked(options, LeaseOptions)
    refuse_share(options, "a heartbeat")
    node, duration = node or socket.gethostname().lower(), options.get("duration", 40.0)
    defaults = {**_presence_timing(duration, 4), "holder": node, "reclaim": True}
    # Nodes that start together must not renew together.
    defaults["renew_every"] *= 0.96 + 0.08 * random.random()
    return Spec(NODES_NAMESPACE, node, {**defaults, **options}).of_kind("heartbeat")


def member_spec(namespace: str, group: str, member: str, options: LeaseOptions) -> Spec:
    """Describes the lease of a member of a group."""
    refuse_share(options, "the lease of a member")
    member = member or options.get("holder") or unique_holder()
    labels = {**options.get("labels", {}), _GROUP_LABEL: digest(group)}
    name = safe_name(f"{group}.member-{digest(member)}")
    timing = _presence_timing(checked(options, LeaseOptions).get("duration", DEFAULT_DURATION), 3)
    return Spec(namespace, name, {**timing, "reclaim": True, **options, "holder": member, "labels": labels})


def group_selector(group: str) -> str:
    """Returns the selector for the members of a group."""
    return f"{_GROUP_LABEL}={digest(group)}"


def members_of(leases: Iterable[LeaseInfo]) -> dict[str, bytes]:
    """Returns the data of the live members, by name."""
    return dict(sorted((lease.holder, lease.data) for lease in leases if is_live(lease)))


def nodes_of(leases: Iterable[LeaseInfo]) -> list[Node]:
    """Returns the nodes that the leases stand for, in the order of their names."""
    nodes = (Node(lease.name, _condition_of(lease), lease) for lease in leases)
    return sorted(nodes, key=lambda node: (node.lease.namespace, node.name))


def _condition_of(lease: LeaseInfo) -> str:
    return "READY" if is_live(lease) else "UNKNOWN" if lease.state in ("HELD", "EXPIRED") else "LEFT"


class Standing:
    """A lease that is acquired again after each loss. `hold` is its last hold, which may be over."""

    def __init__(self, session: Session, spec: Spec) -> None:
        self.session, self.spec = session, spec
        self.hold: Hold | None = None
        self._task: asyncio.Task[None] | None = None

    async def start(self) -> None:
        """Waits for the first hold, and keeps the lease from then on."""
        self._task = asyncio.current_task()
        await self._acquire()
        self._task = self.session.spawn(self._run())

    async def stop(self) -> None:
        """Ends the hold, and releases the lease."""
        if self._task:
            self._task.cancel()
        if self.hold and not self.hold.given_back:
            self.hold.reporter.note_shutdown()
            self.hold.end("RELEASED", resigned=True)
            # The lease runs out by itself if no replica answers.
            with suppress(TenureError):
                await self.session.give_back(self.hold)

    async def _acquire(self) -> None:
        earlier = self.hold
        reason = earlier and earlier.reason()
        failures = itertools.count(0 if reason == "NOT_RENEWED" else 1)

        def pause() -> float:
            # An overload costs many leases at once, and their holders must not come back together.
            return rejoin_delay(self.spec.terms.duration, next(failures), random.random())

        if reason == "NOT_RENEWED":
            # All nodes may be returning now, so the attempts get the time of a slow cluster.
            self.session.latency.silences = SILENCES_UNTIL_SLOW
            await asyncio.sleep(pause())
        # A process whose name was taken over waits until the other one is gone, or the two would fight for ever.
        spec = self.spec.but({"reclaim": False}) if reason == "RECLAIMED" else self.spec
        self.hold = await campaign(self.session, spec, pause=pause)
        self.hold.reporter.is_received = True
        # Before the new grant, this release would have shown the node as having left.
        if earlier and reason == "NOT_RENEWED" and not earlier.given_back:
            self.session.send_report(earlier)

    def _give_back_if_lost(self, hold: Hold) -> None:
        """Keeps requests from waiting behind a hold that was revoked, or has outlasted an outage at the cluster."""
        has_outlasted = hold.reason() == "NOT_RENEWED" and not self.spec.options.get("reclaim")
        if (has_outlasted or hold.reason() == "REVOKED") and not hold.given_back:
            self.session.clean_up(self.session.give_back(hold, hold.terms.notice))

    async def _run(self) -> None:
        while True:
            if self.hold:
                await self.hold.ended()
                self._give_back_if_lost(self.hold)
                if self.hold.published is not None:
                    self.spec = self.spec.but({"data": self.hold.published})
            try:
                await self._acquire()
            except (Refused, Misuse) as error:
                log.warning("The request for %s was refused, and is sent again: %s", self.spec.name, error)
                await asyncio.sleep(self.spec.terms.renew_every)
