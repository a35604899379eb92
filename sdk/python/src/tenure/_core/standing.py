"""Leases that are acquired again after each loss: those of nodes, of members and of shards."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Iterable
from contextlib import suppress

from .._errors import Misuse, Refused, TenureError
from .._info import LeaseInfo, Node
from .._names import digest, safe_name, unique_holder
from .acquire import DEFAULT_DURATION, RETRY_DELAY, LeaseOptions, Spec, campaign
from .bid import refuse_share
from .hold import Hold
from .options import checked
from .runtime import log
from .session import Session
from .watch import Views

NODES_NAMESPACE = "nodes"
_GROUP_LABEL = "tenure.dev/group"
_CONDITIONS = {"HELD": "READY", "EXPIRED": "UNKNOWN"}


def election_spec(namespace: str, name: str, options: LeaseOptions) -> Spec:
    """Describes the lease of an election. The default times have the proportions of client-go."""
    options = checked(options, LeaseOptions)
    refuse_share(options, "an election")
    if options.get("reclaim"):
        raise Misuse("an election cannot reclaim, because two candidates would lead; leave reclaim out")
    duration = options.get("duration", DEFAULT_DURATION)
    labels = {**options.get("labels", {}), "tenure.dev/kind": "election"}
    defaults: LeaseOptions = {"stop_before": duration / 3, "renew_every": duration * 2 / 15}
    return Spec(namespace, name, {**defaults, **options, "labels": labels})


def heartbeat_spec(node: str, options: LeaseOptions) -> Spec:
    """Describes the lease of a node. The default times are those of the kubelet."""
    options = checked(options, LeaseOptions)
    refuse_share(options, "a heartbeat")
    node, duration = node or socket.gethostname().lower(), options.get("duration", 40.0)
    defaults: LeaseOptions = {"holder": node, "duration": duration, "renew_every": duration / 4, "reclaim": True}
    return Spec(NODES_NAMESPACE, node, {**defaults, **options}).of_kind("heartbeat")


def member_spec(namespace: str, group: str, member: str, options: LeaseOptions) -> Spec:
    """Describes the lease of a member of a group."""
    refuse_share(options, "the lease of a member or a shard")
    member = member or options.get("holder") or unique_holder()
    labels = {**options.get("labels", {}), _GROUP_LABEL: digest(group)}
    name = safe_name(f"{group}.member-{digest(member)}")
    return Spec(namespace, name, {"reclaim": True, **options, "holder": member, "labels": labels})


def group_selector(group: str) -> str:
    """Returns the selector for the members of a group."""
    return f"{_GROUP_LABEL}={digest(group)}"


def members_of(leases: Iterable[LeaseInfo]) -> dict[str, bytes]:
    """Returns the data of the live members, by name."""
    return dict(sorted((lease.holder, lease.data) for lease in leases if lease.held))


def nodes_of(leases: Iterable[LeaseInfo]) -> list[Node]:
    """Returns the nodes that the leases stand for, in the order of their names."""
    nodes = (Node(lease.name, _CONDITIONS.get(lease.state, "LEFT"), lease) for lease in leases)
    return sorted(nodes, key=lambda node: (node.lease.namespace, node.name))


def owner_of(shard: int, members: Iterable[str]) -> str | None:
    """Chooses by rendezvous hashing, so that only the shards of a member that comes or goes are moved."""
    return max(members, key=lambda member: digest(f"{shard}/{member}"), default=None)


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
        self.run_in_background()

    def run_in_background(self) -> None:
        """Keeps the lease from now on."""
        self._task = self.session.spawn(self._run())

    async def stop(self, grace: float = 0) -> None:
        """Ends the belief, gives the work `grace` seconds, and releases the lease."""
        if self._task:
            self._task.cancel()
        if self.hold and not self.hold.given_back:
            if not grace:
                self.hold.reporter.note_shutdown()
            self.hold.end("MOVED" if grace else "RELEASED", resigned=not grace)
            # The lease runs out by itself if no replica answers.
            with suppress(TenureError):
                await self.session.give_back(self.hold, grace)

    async def _acquire(self) -> None:
        # A process whose name was taken over waits until the other one is gone, or the two would fight for ever.
        earlier = self.hold
        fenced = earlier and earlier.reason() == "RECLAIMED"
        self.hold = await campaign(self.session, self.spec.but({"reclaim": False}) if fenced else self.spec)
        self.hold.reporter.is_received = True
        # Before the new grant, this release would have shown the node as having left.
        if earlier and earlier.reason() == "NOT_RENEWED" and not earlier.given_back:
            self.session.send_report(earlier)

    def _give_back_if_lost(self, hold: Hold) -> None:
        """Keeps the next request from waiting behind a hold that has outlasted an outage at the cluster."""
        if hold.reason() == "NOT_RENEWED" and not hold.given_back and not self.spec.options.get("reclaim"):
            self.session.clean_up(self.session.give_back(hold, hold.terms.stop_before))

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


class Sharding(Standing):
    """A membership with the shards that fall to it. The lease of each shard excludes a second owner."""

    def __init__(self, session: Session, group: str, count: int, options: LeaseOptions) -> None:
        if count < 1:
            raise Misuse(f"count must be at least 1, not {count}")
        if options.get("reclaim"):
            # The shards of a worker that reclaims must stay where they are during its restart.
            options = {**options, "guarded": False}
        super().__init__(session, member_spec(session.settings.namespace, group, "", options))
        self.shards: dict[int, Standing] = {}
        self._group, self._count = group, count
        self._options: LeaseOptions = {**options, "holder": self.spec.options["holder"], "reclaim": False}
        self._balancer: asyncio.Task[None] | None = None

    def run_in_background(self) -> None:
        """Keeps the membership and follows the group from now on."""
        super().run_in_background()
        self._balancer = self.session.spawn(self._balance())

    async def stop(self, grace: float = 0) -> None:
        """Hands all shards over, and leaves the group."""
        if self._balancer:
            self._balancer.cancel()
        for shard in self.shards.values():
            if shard.hold:
                shard.hold.reporter.note_shutdown()
        await asyncio.gather(super().stop(grace), *self._assign(set()))

    async def _balance(self) -> None:
        selector, me = group_selector(self._group), self._options["holder"]
        views = Views(self.session, "", {"namespace": self.spec.namespace, "selector": selector}, members_of)
        while True:
            try:
                for members in await views.next():
                    self._assign({shard for shard in range(self._count) if owner_of(shard, members) == me})
            except TenureError as error:
                self.session.warn("The members of %s are not known, so no shards move: %s", self._group, error)
                await asyncio.sleep(RETRY_DELAY)

    def _assign(self, wanted: set[int]) -> list[asyncio.Task[None]]:
        for shard in wanted - self.shards.keys():
            spec = Spec(self.spec.namespace, safe_name(f"{self._group}.shard-{shard}"), self._options)
            self.shards[shard] = Standing(self.session, spec)
            self.shards[shard].run_in_background()
        moved = [self.shards.pop(shard) for shard in self.shards.keys() - wanted]
        return [self.session.clean_up(shard.stop(shard.spec.terms.stop_before)) for shard in moved]
