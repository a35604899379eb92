"""The driver for tooz, the coordination library of OpenStack: `tenure://host:7403,host:7403/namespace?timeout=30`.

A group is a lease that nobody holds. Each member, each lock and the elected leader of each group hold a lease.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any, TypeVar

import tooz
from tooz import coordination, locking, utils
from tooz.coordination import Capabilities, Characteristics, CoordAsyncResult

from .. import Client, Lease, LeaseInfo, LeaseOptions, PutOptions, safe_name
from .._core.threads import caller
from .._durations import seconds
from .._errors import LeaseLost, Misuse, NotApplied, OutcomeUnknown, TenureError
from .._info import is_live
from .._names import as_bytes, digest
from .._owners import Owned
from ._records import compare_and_set

if TYPE_CHECKING:
    from typing_extensions import Self

T = TypeVar("T")

_KIND = "tenure.dev/kind"
_GROUP = "tenure.dev/tooz-group"
# The annotation with the id of a group or a member, in hex.
_ID = "tenure.dev/tooz-id"


@contextmanager
def _translated() -> Iterator[None]:
    try:
        yield
    except (NotApplied, OutcomeUnknown) as error:
        raise coordination.ToozConnectionError(str(error)) from error
    except TenureError as error:
        raise tooz.ToozError(str(error)) from error


def _seconds(option: str, value: Any) -> float:
    # All values of a URL are text, in which a number alone means seconds.
    with suppress(ValueError, TypeError):
        return float(value)
    with _translated():
        return seconds(option, value)


def _name(kind: str, identifier: bytes) -> str:
    return safe_name(f"tooz.{kind}.".encode() + as_bytes(identifier))


def _member_name(group_id: bytes, member_id: bytes) -> str:
    return _name(f"member.{digest(group_id)}", member_id)


def _id_of(lease: LeaseInfo) -> bytes:
    return bytes.fromhex(lease.annotations[_ID])


def _break(client: Client, name: str) -> bool:
    """Frees a lease at once, as tooz demands, and tells whether anybody held it."""
    lease = client.get(name)
    names = [it.name for it in client.list(subleases_of=name) if it.held] if lease and lease.subleases else [name]
    tokens = [client.revoke(it, holder_is_dead=True) for it in names]
    return any(tokens)


class TenureLock(locking.Lock):
    """An exclusive or shared lock that is renewed in the background, and granted to waiters in order."""

    def __init__(self, name: bytes, driver: TenureDriver) -> None:
        super().__init__(name)
        self._driver = driver
        self._leases: Owned[Lease] = Owned()

    @property
    def lease(self) -> Lease | None:
        """Returns the lease of the calling thread, which has the fencing token."""
        return self._leases.find(caller())

    @property
    def acquired(self) -> bool:
        """Tells whether the lock may be relied on now, by the clock."""
        return (lease := self.lease) is not None and lease.valid

    def acquire(self, blocking: bool | float = True, shared: bool = False, timeout: float | None = None) -> bool:
        self._leases.begins_acquire(caller())
        lease = self._leases.find(caller(), only_own=True)
        if shared and lease and lease.number is not None and lease.valid:
            # A new request would queue behind a writer that waits for this very thread.
            lease = Lease(lease._session, lease._hold)
            lease._hold.entries.add(lease._entry)
        else:
            with _translated():
                name = _name("lock", self.name)
                lock = self._driver.client.lease(name, duration=self._driver.duration, shared=bool(shared))
                lease = lock.acquire(*utils.convert_blocking(blocking, timeout))
        if lease:
            self._leases.acquired(caller(), lease)
        return lease is not None

    def release(self) -> bool:
        with _translated(), suppress(Misuse):
            return self._leases.release(caller())[1].wait()
        return False

    def __enter__(self, *args: Any, **kwargs: Any) -> Self:
        super().__enter__(*args, **kwargs)
        if lease := self.lease:
            lease._block_owner = caller()
        return self

    def __exit__(self, *_: object) -> None:
        if lease := self.lease:
            lease._block_owner = None
        self.release()

    def break_(self) -> bool:
        """Frees the lock at once. Call it only if the holder is dead, because a live one would go on working."""
        with _translated():
            return _break(self._driver.client, _name("lock", self.name))

    def is_still_owner(self) -> bool:
        if (mine := self.lease) is None or not mine.valid:
            return False
        with _translated():
            present = self._driver.client.get(mine._hold.own_name)
        return present is not None and is_live(present) and present.token == mine.token and mine.valid

    def heartbeat(self) -> bool:
        """Tells whether the lock is held. It is renewed without this call."""
        return self.acquired


class TenureDriver(coordination.CoordinationDriverCachedRunWatchers, coordination.CoordinationDriverWithExecutor):
    """The driver, whose methods tooz documents.

    The option `timeout` is the duration of all leases in seconds (default: 30). The options `ca`, `cert`, `key`,
    `token_file`, `discovery` and `request_timeout` are those of `tenure.Client`.
    """

    CHARACTERISTICS = (
        # Like ZooKeeper sessions, leases last while the process reaches the cluster, without heartbeat().
        Characteristics.NON_TIMEOUT_BASED,
        Characteristics.DISTRIBUTED_ACROSS_THREADS,
        Characteristics.DISTRIBUTED_ACROSS_PROCESSES,
        Characteristics.DISTRIBUTED_ACROSS_HOSTS,
        Characteristics.CAUSAL,
    )

    def __init__(self, member_id: bytes, parsed_url: Any, options: dict[str, Any]) -> None:
        super().__init__(as_bytes(member_id), parsed_url, options)
        self.duration = _seconds("timeout", self._options.get("timeout", 30))
        self._url = parsed_url
        self._client: Client | None = None
        self._memberships: dict[bytes, tuple[Lease, Capabilities | None]] = {}
        self._leaderships: dict[bytes, Lease] = {}

    @property
    def client(self) -> Client:
        """Returns the client. Raises ToozError unless the driver is started."""
        if self._client is None:
            raise tooz.ToozError("the coordinator is not started; call start first")
        return self._client

    def _start(self) -> None:
        files = ("ca", "cert", "key", "token_file")
        options: dict[str, Any] = {key: self._options[key] for key in files if key in self._options}
        options["discovery"] = str(self._options.get("discovery")).lower() != "false"
        if "request_timeout" in self._options:
            options["request_timeout"] = _seconds("request_timeout", self._options["request_timeout"])
        with _translated():
            client = Client(self._url.netloc, namespace=self._url.path.strip("/") or "default", **options)
            client.get("tooz", stale=True)
        self._client = client

    def _stop(self) -> None:
        # Joining the thread of the executor would take a second, so this only waits for the work that it has.
        with suppress(tooz.ToozError):
            self._submit(lambda: None).get()
        executor, self._executor.executor = self._executor.executor, None
        if executor:
            executor.shutdown(wait=False)
        self.client.close()
        self._client = None
        self._memberships.clear()
        self._leaderships.clear()

    def heartbeat(self) -> float:
        """Joins the groups again whose membership an outage has ended. Returns the seconds until the next call."""

        def rejoin() -> None:
            for group_id, (lease, capabilities) in list(self._memberships.items()):
                if lease.lost_reason in ("NOT_RENEWED", "EXPIRED"):
                    with suppress(coordination.MemberAlreadyExist, coordination.GroupNotCreated):
                        self._join(group_id, capabilities)

        self._submit(rejoin).get()
        return self.duration / 3

    def get_lock(self, name: bytes) -> TenureLock:
        return TenureLock(name, self)

    def create_group(self, group_id: bytes) -> CoordAsyncResult[None]:
        def create() -> None:
            fields: PutOptions = {"labels": {_KIND: "tooz-group"}, "annotations": {_ID: as_bytes(group_id).hex()}}
            if not compare_and_set(self.client, _name("group", group_id), 0, fields):
                raise coordination.GroupAlreadyExist(group_id)

        return self._submit(create)

    def delete_group(self, group_id: bytes) -> CoordAsyncResult[None]:
        def delete() -> None:
            group = self._group(group_id)
            if self._members(group_id):
                raise coordination.GroupNotEmpty(group_id)
            if not self.client.delete(group.name, if_revision=group.revision):
                raise coordination.GroupNotCreated(group_id)

        return self._submit(delete)

    def get_groups(self) -> CoordAsyncResult[list[bytes]]:
        return self._submit(lambda: [_id_of(group) for group in self.client.list(selector=f"{_KIND}=tooz-group")])

    def join_group(self, group_id: bytes, capabilities: Capabilities | None = None) -> CoordAsyncResult[None]:
        return self._submit(lambda: self._join(group_id, capabilities))

    def leave_group(self, group_id: bytes) -> CoordAsyncResult[None]:
        def leave() -> None:
            self._joined_groups.discard(group_id)
            membership = self._memberships.pop(as_bytes(group_id), None)
            # Another coordinator with the same member id may have joined.
            name = _member_name(group_id, self._member_id)
            if not (membership[0]._release().wait() if membership else _break(self.client, name)):
                raise coordination.MemberNotJoined(group_id, self._member_id)

        return self._submit(leave)

    def get_members(self, group_id: bytes) -> CoordAsyncResult[set[bytes]]:
        return self._submit(lambda: set(map(_id_of, self._members(group_id))))

    def get_members_with_capabilities(self, group_id: bytes) -> CoordAsyncResult[dict[bytes, Capabilities | None]]:
        return self._submit(lambda: {_id_of(member): utils.loads(member.data) for member in self._members(group_id)})

    def get_member_capabilities(self, group_id: bytes, member_id: bytes) -> CoordAsyncResult[Capabilities | None]:
        return self._submit(lambda: self._member_info(group_id, member_id)["capabilities"])

    def get_member_info(self, group_id: bytes, member_id: bytes) -> CoordAsyncResult[dict[str, Any]]:
        return self._submit(lambda: self._member_info(group_id, member_id))

    def update_capabilities(self, group_id: bytes, capabilities: Capabilities) -> CoordAsyncResult[None]:
        def update() -> None:
            try:
                lease, _ = self._memberships[as_bytes(group_id)]
                lease.publish(utils.dumps(capabilities))
            except (KeyError, LeaseLost) as error:
                raise coordination.MemberNotJoined(group_id, self._member_id) from error
            self._memberships[as_bytes(group_id)] = lease, capabilities

        return self._submit(update)

    def get_leader(self, group_id: bytes) -> CoordAsyncResult[Any]:
        def get() -> bytes | None:
            elected = self.client.election(_name("election", group_id)).leader()
            return elected.data if elected else None

        return self._submit(get)

    def run_elect_coordinator(self) -> None:
        for group_id, hooks in list(self._hooks_elected_leader.items()):
            if not hooks or ((lease := self._leaderships.get(group_id)) and lease.valid):
                continue
            with _translated():
                name, labels = _name("election", group_id), {_KIND: "election"}
                lease = self._try(name, {"data": self._member_id, "labels": labels})
            if lease:
                self._leaderships[group_id] = lease
                hooks.run(coordination.LeaderElected(group_id, self._member_id))

    def stand_down_group_leader(self, group_id: bytes) -> bool:
        with _translated():
            return (lease := self._leaderships.pop(group_id, None)) is not None and lease._release().wait()

    def run_watchers(self, timeout: float | None = None) -> list[Any]:
        results = super().run_watchers(timeout)
        self.run_elect_coordinator()
        return results

    def _submit(self, work: Callable[[], T]) -> CoordAsyncResult[T]:
        return coordination.CoordinatorResult(self._executor.submit(work), _translated)

    def _try(self, name: str, options: LeaseOptions) -> Lease | None:
        options = {**options, "holder": safe_name(self._member_id), "duration": self.duration}
        return self.client.lease(name, **options).acquire(blocking=False)

    def _join(self, group_id: bytes, capabilities: Capabilities | None) -> None:
        # The cluster may still keep a lost membership for this coordinator.
        if (earlier := self._memberships.get(as_bytes(group_id))) and not earlier[0].valid:
            earlier[0].release()
        self._group(group_id)
        options: LeaseOptions = {
            "data": utils.dumps(capabilities),
            "labels": {_GROUP: digest(group_id)},
            "annotations": {_ID: self._member_id.hex()},
        }
        if not (lease := self._try(_member_name(group_id, self._member_id), options)):
            raise coordination.MemberAlreadyExist(group_id, self._member_id)
        self._memberships[as_bytes(group_id)] = lease, capabilities
        self._joined_groups.add(group_id)

    def _group(self, group_id: bytes) -> LeaseInfo:
        if not (group := self.client.get(_name("group", group_id))):
            raise coordination.GroupNotCreated(group_id)
        return group

    def _members(self, group_id: bytes) -> list[LeaseInfo]:
        self._group(group_id)
        return [lease for lease in self.client.list(selector=f"{_GROUP}={digest(group_id)}") if is_live(lease)]

    def _member_info(self, group_id: bytes, member_id: bytes) -> dict[str, Any]:
        lease = self.client.get(_member_name(group_id, member_id))
        if not lease or not is_live(lease):
            self._group(group_id)
            raise coordination.MemberNotJoined(group_id, member_id)
        times = {"created_at": lease.acquire_time, "updated_at": lease.renew_time}
        return {"capabilities": utils.loads(lease.data), **times}
